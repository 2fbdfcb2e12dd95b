"""The published image_resize of cl_ml_tools, unchanged."""

import io
import tempfile

from PIL import Image

import riftmesh
from riftmesh import cl

if __name__ == "__main__":
    photo = io.BytesIO()
    Image.new("RGB", (400, 300), "teal").save(photo, "PNG")
    params = {"input_paths": ["photo.png"], "output_paths": ["small.png"], "width": 40, "height": 30}
    source = "cl_ml_tools.plugins.image_resize.task:ImageResizeTask"
    with riftmesh.local(source) as cluster, tempfile.TemporaryDirectory() as out:
        job = cluster.submit("image_resize", params, files={"photo.png": photo.getvalue()})
        (small,) = job.fetch(out)
        print(cl.record(job)["status"], small.name, Image.open(small).size)
