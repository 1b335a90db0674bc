"""Every page is in the book."""

import runpy
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace

check = SimpleNamespace(**runpy.run_path(str(Path(__file__).resolve().parent / "check-book")))


class Pages(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.write("SUMMARY.md", "- [Keys and exits](new/keys.md)\n- [Access](new/access.md)\n")
        self.write("new/keys.md", "# Keys and exits\n")
        self.write("new/access.md", "# Access\n")

    def write(self, name: str, text: str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text, encoding="utf-8")

    def offences(self) -> str:
        return "\n".join(check.check_pages(self.root))

    def test_chapters_pass(self) -> None:
        self.assertEqual(self.offences(), "")

    def test_a_page_outside_the_summary_fails(self) -> None:
        self.write("new/extra.md", "# Extra\n")
        self.assertEqual(self.offences(), "docs/new/extra.md: is not in SUMMARY.md")
