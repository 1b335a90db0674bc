"""Every page is in the book, and an old link must arrive at its own part."""

import runpy
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace

check = SimpleNamespace(**runpy.run_path(str(Path(__file__).resolve().parent / "check-book")))

REDIRECTS = check.read_redirects("""
[output.html.redirect]
"/old/keys.html" = "../new/keys.html"
"/old/keys.html#replace-a-ca" = "../new/access.html#cas"
"/new/keys.html#policy" = "access.html#policy"
"/KEYS.html" = "new/keys.html"
""")


class Destinations(unittest.TestCase):
    def test_a_moved_page_and_its_anchor_are_redirected(self) -> None:
        self.assertEqual(check.destination("KEYS.md", REDIRECTS), "new/keys.md")
        self.assertEqual(check.destination("old/keys.md#replace-a-ca", REDIRECTS), "new/access.md#cas")

    def test_the_redirect_of_a_page_does_not_cover_its_anchors(self) -> None:
        self.assertEqual(check.destination("old/keys.md#import", REDIRECTS), "old/keys.md#import")

    def test_a_page_that_stays_must_keep_its_anchor(self) -> None:
        self.assertEqual(check.destination("new/keys.md#policy", REDIRECTS), "new/keys.md#policy")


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
        return "\n".join(check.check_pages(self.root, REDIRECTS))

    def test_chapters_and_redirects_to_them_pass(self) -> None:
        self.assertEqual(self.offences(), "")

    def test_a_page_outside_the_summary_fails(self) -> None:
        self.write("new/extra.md", "# Extra\n")
        self.assertEqual(self.offences(), "docs/new/extra.md: is not in SUMMARY.md")

    def test_a_redirect_to_no_chapter_fails(self) -> None:
        self.write("SUMMARY.md", "- [Keys and exits](new/keys.md)\n")
        self.assertIn("old/keys.md#replace-a-ca leads to new/access.md#cas, which is not in", self.offences())

    def test_frozen_texts_count_as_released(self) -> None:
        self.write(".ci/released-links", "docs/old/keys.md#import\n")
        self.write("cli/tests/released/a.yaml", "# See docs/KEYS.md.\n")
        self.assertEqual(check.released_links(self.root), {"old/keys.md#import", "KEYS.md"})
