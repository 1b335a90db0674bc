"""No source file is missing from the page for auditors, and its sizes stay near the truth."""

import runpy
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace

check = SimpleNamespace(**runpy.run_path(str(Path(__file__).resolve().parent / "check-trusted")))

PAGE = """
| [Never twice](#never-twice) | 301 |
## Never twice
### The rule
| files | what to check | lines |
|---|---|---:|
| `a/src/`: `rule.rs`, `log/mod.rs`; `b/src/ffi.rs` | Only `apply` decides. | 301 |
## Unsafe code
| `b/src/ffi.rs` | It calls C. |
## Outside
| `a/src/`: `lib.rs`, `status/` | Status. |
"""
LINE = "call();\n"
SOURCES = {
    "a/src/rule.rs": LINE * 200,
    "a/src/log/mod.rs": LINE * 100,
    "a/src/lib.rs": LINE,
    "a/src/status/mod.rs": LINE,
    "b/src/ffi.rs": "unsafe { call() }",
}


class Page(unittest.TestCase):
    def assert_fault(self, text, page=PAGE, sources=SOURCES):
        (fault,) = check.faults(page, sources)
        self.assertIn(text, fault)

    def test_files_come_in_reading_order(self):
        for section in ["never-twice", "the-rule"]:
            paths = check.paths_of(check.parse(PAGE), section)
            self.assertEqual(paths, ["a/src/rule.rs", "a/src/log/mod.rs", "b/src/ffi.rs"])

    def test_a_new_file_passes_only_in_a_directory_that_is_outside(self):
        self.assertEqual(check.faults(PAGE, SOURCES | {"a/src/status/new.rs": LINE}), [])
        for path in ["a/src/new.rs", "a/src/log/new.rs", "a/src/status_new.rs", "c/src/lib.rs"]:
            self.assert_fault(f"{path} is neither", sources=SOURCES | {path: LINE})

    def test_a_listed_file_is_not_outside(self):
        for name in ["a/src/log/mod.rs", "a/src/log/"]:
            self.assert_fault("both listed and outside", f"{PAGE}| `{name}` | Why. |")

    def test_wrong_names_fail(self):
        for name, fault in {"gone.rs": "not among", "log/": "is a directory"}.items():
            self.assert_fault(fault, PAGE.replace("`rule.rs`", f"`rule.rs`, `{name}`"))
        self.assert_fault("not among", f"{PAGE}| `a/src/gone/` | Why. |")
        self.assert_fault("named twice", f"{PAGE}| `a/src/lib.rs` | Why. |")
        self.assert_fault("no files", f"| [Gone](#gone) | 0 |{PAGE}")

    def test_exactly_the_files_with_unsafe_code_are_named(self):
        self.assert_fault("has unsafe code", sources=SOURCES | {"a/src/status/mod.rs": "unsafe fn f() {}"})
        self.assert_fault("has none", sources=SOURCES | {"b/src/ffi.rs": check.code_of('f("unsafe"); // unsafe')})

    def test_a_size_may_be_off_by_a_tenth(self):
        self.assertEqual(check.faults(PAGE, SOURCES | {"a/src/rule.rs": LINE * 225}), [])
        for lines in [160, 240]:
            self.assertEqual(len(check.faults(PAGE, SOURCES | {"a/src/rule.rs": LINE * lines})), 2)
        self.assert_fault("lacks its size", PAGE.replace(". | 301 |", ". |"))

    def test_an_update_changes_only_the_sizes(self):
        updated = check.with_current_sizes(PAGE, SOURCES | {"a/src/rule.rs": LINE * 1000})
        self.assertEqual(updated, PAGE.replace("301", "1,101"))


class Inclusion(unittest.TestCase):
    PAGE = f"""
| [One host](#one-host) | 301 |{PAGE}
## One host
| `a/src/rule.rs` | Its own row. | 200 |
| [The rule](#the-rule) | It adds the other two files. | 101 |
| [Never twice](#never-twice) | It adds nothing more. | 0 |
"""

    def test_each_file_is_listed_and_counted_once(self):
        paths = check.paths_of(check.parse(self.PAGE), "one-host")
        self.assertEqual(paths, ["a/src/rule.rs", "a/src/log/mod.rs", "b/src/ffi.rs"])
        self.assertEqual(check.faults(self.PAGE, SOURCES), [])

    def test_a_sum_without_the_included_files_fails(self):
        (fault,) = check.faults(self.PAGE.replace("(#one-host) | 301", "(#one-host) | 200"), SOURCES)
        self.assertIn("gives 200 lines for 301", fault)

    def test_a_link_to_no_section_fails(self):
        (fault,) = check.faults(f"{self.PAGE}| [Gone](#gone) | Why. | 0 |", SOURCES)
        self.assertIn("no files", fault)


class Sources(unittest.TestCase):
    def test_comments_blank_lines_and_tests_do_not_count(self):
        text = """
            //! A "head.
            #[cfg(test)]
            mod fixtures;
            fn counted<'a>(url: &'a str) { f("http://host", '"') }

            #[cfg(all(test, unix))]
            mod tests {
                fn f() { g("}", '{', r#"" {"#); }
            }
            fn also_counted() {}
        """
        self.assertEqual(check.size_of(check.code_of(text)), 2)

    def test_nested_crates_are_sources_and_files_of_tests_are_not(self):
        with tempfile.TemporaryDirectory() as root:
            Path(root, "Cargo.toml").write_text('[workspace]\nmembers = ["a", "a/b"]\n')
            tests = ["src/tests.rs", "src/log/tests/crash.rs", "tests/main.rs"]
            for name in ["src/attests.rs", "src/x.sh", "b/src/lib.rs", *tests]:
                file = Path(root, "a", name)
                file.parent.mkdir(parents=True, exist_ok=True)
                file.touch()
            self.assertEqual(list(check.read_sources(Path(root))), ["a/b/src/lib.rs", "a/src/attests.rs", "a/src/x.sh"])
