import importlib.util
import re
from pathlib import Path

DOCS = Path(__file__).parent.parent.parent / "docs"
# The reference continues the guide.
PAGES = [DOCS / "guides" / "python.md", DOCS / "reference" / "python.md", DOCS / "guides" / "heap.md"]


def test_its_examples_work(server, monkeypatch):
    """All blocks run in turn, as in one program."""
    monkeypatch.setenv("OUTLIVE_CONTEXT", str(server.context))
    names = {}
    text = "".join(page.read_text() for page in PAGES)
    blocks = re.findall(r"^```python\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    assert len(blocks) > 5
    for block in blocks:
        if "torch" in block and not importlib.util.find_spec("torch"):
            continue
        exec(compile(block, "python.md", "exec"), names)
    for region in server.connect().regions():
        server.connect().delete(region.name)
