import pathlib
import sys

from ...documents import PYTHON_CLIENT


def build(folder):
    adapter = pathlib.Path(__file__).with_name("adapter.py")
    return {"python": ["env", f"PYTHONPATH={PYTHON_CLIENT}", sys.executable, "-B", adapter]}
