"""A part counts as passed only for the code on which it has passed."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

SCHEDULED = """#!/bin/sh
[ "$1" != --list ] || exec echo a/1 a/2 b
echo "ran $1"
[ "$1" != a/1 ] || eval "$IN_A1" || exit
[ "$1" != b ] || eval "$IN_B"
"""
ALL = ["run", "a/1", "a/2", "b"]


class Everything(unittest.TestCase):
    def setUp(self):
        self.state = self.enterContext(tempfile.TemporaryDirectory())
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.root / ".ci").mkdir()
        for name in ["everything", "tiers.py", "tiers.toml"]:
            shutil.copy(Path(__file__).with_name(name), self.root / ".ci")
        for name, text in [("run", "#!/bin/sh\necho ran run\n"), ("scheduled", SCHEDULED)]:
            (self.root / ".ci" / name).write_text(text)
            (self.root / ".ci" / name).chmod(0o755)
        self.commit()

    def commit(self):
        git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
        for arguments in [["init"], ["add", "--all"], ["commit", "--message", "more"]]:
            subprocess.run([*git, *arguments], cwd=self.root, check=True, capture_output=True)

    def everything(self, *arguments, in_a1="true", in_b="true"):
        """The exit code, and the parts that ran."""
        environment = os.environ | {"XDG_STATE_HOME": self.state, "IN_A1": in_a1, "IN_B": in_b}
        command = [self.root / ".ci/everything", *arguments]
        result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        return result.returncode, [line[4:] for line in result.stdout.splitlines() if line.startswith("ran ")]

    def test_a_result_names_the_vectors_that_it_lacked(self):
        environment = {"PATH": os.environ["PATH"], "XDG_STATE_HOME": self.state, "CONSIGNER_VECTORS": self.state}
        printed = subprocess.check_output([self.root / ".ci/everything", "run"], env=environment, text=True)
        self.assertIn("allowed to lack unpublished-vectors", printed)

    def test_it_goes_on_where_it_was_killed(self):
        self.assertEqual(self.everything(in_a1="kill -9 $PPID"), (-9, ALL[:2]))
        self.assertEqual(self.everything("--status"), (1, []))
        self.assertEqual(self.everything(), (0, ALL[1:]))
        self.assertEqual(self.everything(), (0, []))
        self.assertEqual(self.everything("--status"), (0, []))

    def test_failed_parts_are_repeated_in_turn_after_the_others(self):
        for code, part in [(0, "run"), (1, "a/1"), (0, "a/2"), (1, "b"), (1, "a/1"), (1, "b")]:
            self.assertEqual(self.everything("--next", in_a1="false", in_b="false"), (code, [part]))

    def test_a_failed_part_keeps_its_seed_even_after_an_edit(self):
        fails = 'echo "ran $CONSIGNER_TEST_SEED"; false'
        _, (_, seed) = self.everything("b", in_b=fails)
        (self.root / "file").write_text("mended")
        self.assertTrue(seed.isdigit())
        self.assertEqual(self.everything("b", in_b=fails), (1, ["b", seed]))

    def test_an_excused_part_fails_nothing_and_is_tried_again(self):
        self.assertEqual(self.everything(in_b="exit 77"), (0, ALL))
        self.assertEqual(self.everything("--status"), (0, []))
        self.assertEqual(self.everything(), (0, ["b"]))

    def test_a_later_failure_takes_a_pass_back(self):
        self.everything()
        self.assertEqual(self.everything("a", in_a1="false"), (1, ["a/1", "a/2"]))
        self.assertEqual(self.everything(), (0, ["a/1"]))

    def test_an_edit_starts_anew_but_committing_it_does_not(self):
        self.everything()
        for text in ["new", "edited"]:
            (self.root / "file").write_text(text)
            self.assertEqual(self.everything(), (0, ALL))
            self.commit()
            self.assertEqual(self.everything(), (0, []))

    def test_a_part_does_not_count_if_the_code_changed_meanwhile(self):
        self.assertEqual(self.everything(in_a1="touch file"), (1, ALL[:2]))
        (self.root / "file").unlink()
        self.assertEqual(self.everything(), (0, ALL[1:]))

    def test_an_unknown_part_is_refused(self):
        self.assertEqual(self.everything("b", "c"), (2, []))


if __name__ == "__main__":
    unittest.main()
