"""Packs an ottla executable and the Python package into a wheel.

Usage: build_wheel.py BINARY VERSION PLATFORM_TAGS OUTPUT_DIRECTORY [NOTICES_FILE]

Several tags are separated by dots.
"""

import base64
import hashlib
import sys
import zipfile
from pathlib import Path

HERE = Path(__file__).resolve().parent

METADATA = """\
Metadata-Version: 2.1
Name: ottla
Version: {version}
Summary: Apache Kafka in one binary, with a pytest fixture
License: Apache-2.0
Classifier: Framework :: Pytest
Requires-Python: >=3.14
"""


def build(binary: Path, version: str, platform: str, output: Path, notices: list[Path]) -> None:
    tag, info = f"py3-none-{platform}", f"ottla-{version}.dist-info"
    executable = f"ottla-{version}.data/scripts/ottla"
    files = {f"ottla/{path.name}": path.read_bytes() for path in sorted((HERE / "ottla").glob("*.py"))}
    files["ottla/py.typed"] = b""
    files[executable] = binary.read_bytes()
    files[f"{info}/LICENSE"] = (HERE.parents[1] / "LICENSE").read_bytes()
    files.update({f"{info}/{file.name}": file.read_bytes() for file in notices})
    tags = "".join(f"Tag: py3-none-{one}\n" for one in platform.split("."))
    files[f"{info}/METADATA"] = METADATA.format(version=version).encode()
    files[f"{info}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: ottla\nRoot-Is-Purelib: false\n{tags}".encode()
    files[f"{info}/entry_points.txt"] = b"[pytest11]\nottla = ottla.pytest_plugin\n"
    record = "".join(f"{name},sha256={digest(data)},{len(data)}\n" for name, data in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    with zipfile.ZipFile(output / f"ottla-{version}-{tag}.whl", "w") as wheel:
        for name, data in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (0o100755 if name == executable else 0o100644) << 16
            wheel.writestr(entry, data, zipfile.ZIP_DEFLATED)


def digest(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()


if __name__ == "__main__":
    if len(sys.argv) not in (5, 6):
        sys.exit(__doc__)
    build(Path(sys.argv[1]), sys.argv[2], sys.argv[3], Path(sys.argv[4]), [Path(file) for file in sys.argv[5:]])
