import importlib.util
import re
from pathlib import Path

DOCS = Path(__file__).parent.parent.parent / "docs"
# The reference continues the guide.
PAGES = [DOCS / "guides/python.md", DOCS / "reference/python.md", DOCS / "guides/heap.md"]
# A block of code, and the output that the page may show directly below it.
BLOCK = re.compile(r"^```python\n(.*?)^```\n(?:\n```text\n(.*?)^```)?", re.DOTALL | re.MULTILINE)


def test_its_examples_work(server, monkeypatch, capsys):
    """All blocks run in turn, as in one program, and print what the page shows."""
    monkeypatch.setenv("OUTLIVE_CONTEXT", str(server.context))
    monkeypatch.setenv("ADDRESS", "10.0.0.1:8000")
    names = {"__name__": "__main__"}
    text = "".join(page.read_text() for page in PAGES)
    blocks = BLOCK.findall(text)
    assert len(blocks) > 5
    for block, shown in blocks:
        if "torch" in block and not importlib.util.find_spec("torch"):
            continue
        exec(compile(block, "python.md", "exec"), names)
        printed = capsys.readouterr().out
        if shown:
            assert printed == shown, block
    for region in server.connect().regions():
        server.connect().delete(region.name)
