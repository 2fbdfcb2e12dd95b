"""scikit-learn's grid search on a cluster, and the same search here."""

import joblib
from sklearn.datasets import load_digits
from sklearn.model_selection import GridSearchCV
from sklearn.svm import SVC

import riftmesh
from riftmesh.joblib import ClusterBackend


def scores() -> list[float]:
    search = GridSearchCV(SVC(), {"C": [0.1, 1, 10], "gamma": [0.001, 0.01]}, cv=3)
    return [float(score) for score in search.fit(*load_digits(return_X_y=True)).cv_results_["mean_test_score"]]


if __name__ == "__main__":
    with riftmesh.local() as cluster, joblib.parallel_config(backend=ClusterBackend(cluster), n_jobs=-1):
        remote = scores()
        print(f"{len(cluster.jobs('python', 'completed'))} jobs, best score {max(remote):.3f}")
    print("the same as here:", remote == scores())
