"""The full suite runs what was chosen, once, and counts nothing as passed that has not passed."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent

TESTS = """
#[test] fn quick() { panic!() }
#[test] #[ignore = "slow"] fn good() { assert!(std::env::var("VAULT_TOKEN").is_err()) }
#[test] #[ignore = "slow"] fn fails_at_first() { assert!(std::fs::create_dir("tried").is_err()) }
#[test] #[ignore = "slow"] fn needy() { panic!() }
#[test] #[ignore = "slow"] fn sum() { panic!("{:?}", std::process::Command::new("nice").output()) }
"""
TIERS = """
shared = []
plain = []
reminders = {}
excuses = [{ tests = ["lab::needy"], lacks = "a service", when = '[ -z "$LAB_SERVICE" ]' }]
groups.short = { tier = "commit", tests = ["lab::good", "lab::needy"] }
groups.long = { tier = "scheduled", tests = ["lab::fails_at_first", "lab::sum"] }
"""


class FullSuite(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(ROOT / ".ci", self.root / ".ci")
        shutil.copy(ROOT / "rust-toolchain.toml", self.root)
        self.settings = (ROOT / ".config/nextest.toml").read_text().split("[[")[0] + "[profile.computations]\n"

        self.write("Cargo.toml", 'package = { name = "consigner-lab", edition = "2024" }')
        self.write("src/lib.rs", TESTS)
        self.write(".ci/tiers.toml", TIERS)
        self.write(".config/nextest.toml", self.settings + 'default-filter = "test(=sum)"')

    def write(self, name, text):
        (self.root / name).parent.mkdir(exist_ok=True)
        (self.root / name).write_text(text)

    def assert_ends(self, arguments, code, text, **variables):
        variables |= {"PATH": f"{ROOT}/target/components/bin:{os.environ['PATH']}", "CARGO_TARGET_DIR": "target"}
        command = [self.root / ".ci/full-suite", *arguments.split()]
        result = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)
        self.assertIn(text, result.stdout + result.stderr)
        self.assertEqual(result.returncode, code, result.stderr)

    def test_only_the_chosen_tests_run_and_without_the_developers_services(self):
        self.assert_ends("--tier commit", 0, "1 test run: 1 passed", VAULT_TOKEN="secret")

    def test_a_failure_is_not_retried(self):
        self.assert_ends("good fails_at_first", 1, "1 passed, 1 failed", NEXTEST_RETRIES="2")

    def test_a_computation_runs_at_the_lowest_priority_and_can_fail(self):
        self.assert_ends("good sum", 1, 'stdout: "19')

    def test_an_excuse_holds_only_while_the_prerequisite_is_missing(self):
        self.assert_ends("--groups short", 0, "leaves out lab::needy, which needs a service")
        self.assert_ends("--groups short", 1, "1 passed, 1 failed", LAB_SERVICE="there")
        self.assert_ends("needy", 77, "none of the chosen tests can run")

    def test_a_test_without_a_tier_fails(self):
        self.write("src/lib.rs", TESTS + '#[test] #[ignore = "slow"] fn new() {}')
        self.assert_ends("--list", 1, "lab::new belongs to no tier")

    def test_a_renamed_test_does_not_lose_its_schedule_unnoticed(self):
        self.write(".config/nextest.toml", self.settings + 'default-filter = "test(=product)"')
        self.assert_ends("--list", 1, "product matches no ignored test")


if __name__ == "__main__":
    unittest.main()
