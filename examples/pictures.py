"""python pictures.py FOLDER OUT [ADDRESSES]: resizes every picture of a folder.

With the addresses of a cluster, it can be killed and run again: it attaches to the same array by its name.
"""

import sys
from pathlib import Path

from PIL import Image

import riftmesh


@riftmesh.task("resize")
def resize(name: str, width: int) -> tuple[int, int]:
    job = riftmesh.current_job()
    with Image.open(job.input / name) as picture:
        picture.thumbnail((width, width))
        picture.save(job.output / name)
        return picture.width, picture.height


if __name__ == "__main__":
    folder, out, *addresses = sys.argv[1:]
    names = sorted(path.name for path in Path(folder).iterdir())
    with riftmesh.Cluster(addresses[0]) if addresses else riftmesh.local(__file__) as cluster:
        sizes = cluster.map(
            "resize",
            names,
            {"width": 64},
            item_files=lambda name: Path(folder, name),
            name=f"pictures of {Path(folder).name}",
            member_events=True,
        )
        for name, (width, height) in zip(names, sizes, strict=True):
            print(name, width, height, flush=True)
        sizes.fetch(out)
