"""Generates `holdfast_client.v1` from the protocol files whenever a wheel is built.

A source package gets its own copy of the files that this needs from the repository.
"""

import re
import shutil
import tempfile
from importlib import resources
from pathlib import Path
from typing import Any

from grpc_tools import protoc
from hatchling.builders.hooks.plugin.interface import BuildHookInterface

NEEDED = ["LICENSE", "proto/holdfast/v1", "proto/google"]


class Generate(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        copy = Path(self.root) / "repository"
        repository = copy if copy.is_dir() else Path(self.root).parents[1]
        if self.target_name == "sdist":
            build_data["force_include"] |= {str(repository / n): f"repository/{n}" for n in NEEDED}
            return
        build_data["force_include"][str(repository / "LICENSE")] = "holdfast_client/LICENSE"
        proto = repository / "proto"
        files = sorted(proto.glob("holdfast/v1/*.proto"))
        package = Path(self.root) / "src/holdfast_client/v1"
        shutil.rmtree(package, ignore_errors=True)
        package.mkdir()
        with tempfile.TemporaryDirectory() as out:
            includes = [f"-I{proto}", f"-I{resources.files('grpc_tools') / '_proto'}"]
            outputs = [f"--python_out={out}", f"--pyi_out={out}"]
            if not files or protoc.main(["protoc", *includes, *outputs, *map(str, files)]):
                raise RuntimeError(f"cannot compile the protocol files in {proto}")
            for file in Path(out, "holdfast/v1").iterdir():
                (package / file.name).write_text(adapted(file.read_text()))
        imports = "".join(f"from .{file.stem}_pb2 import *\n" for file in files)
        hide = "from .._secrets import hide\n\nhide(globals())\n"
        (package / "__init__.py").write_text(f'"""The messages of the API."""\n\n{imports}{hide}')


def adapted(code: str) -> str:
    # The top-level name `holdfast` belongs to another project on PyPI.
    code = code.replace("from holdfast.v1 import", "from holdfast_client.v1 import")
    code = re.sub(r"'holdfast\.v1\.(\w+_pb2)'", r"'holdfast_client.v1.\1'", code)
    # Tells type checkers what `Client.call` returns for each request.
    for method in re.findall(r"^class (\w+)Response\(", code, re.MULTILINE):
        header = f"class {method}Request(_message.Message):\n"
        code = code.replace(
            header, f"{header}    def __response__(self) -> {method}Response: ...\n"
        )
    return code
