"""The programs that the release shows its users: its examples, and the code blocks of its pages."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

# rustdoc has tested the blocks of these pages.
PAGES = r"README\.md|docs/RAFT\.md|rpc-build/README\.md|rpc/docs/.*\.md"
TUTORIAL = "docs/TUTORIAL.md"
# This example only starts a program of another package.
LAUNCHERS = ["examples/raft_cluster.rs"]
# This example does nothing without arguments, and its tests need the whole repository.
ONLY_COMPILED = ["examples/jobs.rs"]


@dataclass
class Program:
    # The path of an example, or that of a page and the line on which the block begins.
    name: str
    source: str
    # Whether the tests of the release have run the program.
    runs: bool = True
    entry: str = "main"

    @property
    def module(self) -> str:
        return re.sub(r"\W", "_", self.name).lower()

    @property
    def is_example(self) -> bool:
        return self.name.startswith("examples/")

    @property
    def link(self) -> str:
        """The path at which the built program is run."""
        return self.name.removesuffix(".rs") if self.is_example else f"blocks/{self.module}"

    @property
    def file(self) -> str:
        """The path of the source. An example includes files that are next to it."""
        return self.name if self.is_example else f"examples/{self.module}.rs"


def programs(files: dict[str, bytes]) -> Iterator[Program]:
    for path, content in files.items():
        if re.fullmatch(r"examples/\w+\.rs", path) and path not in LAUNCHERS:
            yield Program(path, content.decode(), runs=path not in ONLY_COMPILED)
        elif re.fullmatch(PAGES, path):
            for line, attributes, code in blocks(content.decode()):
                name = f"{path}:{line}"
                yield Program(name, as_in_rustdoc(code), runs="no_run" not in attributes)
    # The blocks of the tutorial are one program, which ends with a simulated test.
    whole = "".join(code for _, _, code in blocks(files[TUTORIAL].decode()))
    [test] = re.findall(r"#\[test\]\nfn (\w+)", whole)
    yield Program(TUTORIAL, whole.replace("#[test]\n", ""), entry=test)


def blocks(page: str) -> Iterator[tuple[int, set[str], str]]:
    """Yields the line, the attributes and the code of each block that rustdoc would compile."""
    for block in re.finditer(r"^```([^\n]*)\n(.*?)^```$", page, re.MULTILINE | re.DOTALL):
        attributes = set(re.findall(r"\w+", block[1]))
        if attributes <= {"rust", "no_run"}:
            yield page.count("\n", 0, block.start()) + 1, attributes, block[2]


def as_in_rustdoc(code: str) -> str:
    """Shows the hidden lines of a block, and adds the function `main` if it has none."""
    code = re.sub(r"(?m)^[ \t]*#(?: |$)", "", code)
    if re.search(r"\bfn main\(", code):
        return code
    result = " -> ::std::result::Result<(), impl ::std::fmt::Debug>"
    return f"fn main(){result if code.rstrip().endswith('(())') else ''} {{ {code}}}\n"
