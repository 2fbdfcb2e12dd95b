"""A first task, on a node that the script starts itself."""

import riftmesh


@riftmesh.task("square")
def square(number: int) -> int:
    return number * number


if __name__ == "__main__":
    with riftmesh.local(__file__) as cluster:
        print(cluster.submit("square", {"number": 12}).result())
        print(sum(cluster.map("square", range(1000))))
