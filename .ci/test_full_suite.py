"""The full suite runs what was chosen, once, and counts nothing as passed that has not passed.

.ci/run reports every failure.
"""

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
excuses = [{ tests = ["lab::needy"], lacks = "a service", when = '[ -z "$LAB_SERVICE" ]' }]
groups.short = { tier = "commit", tests = ["lab::good", "lab::needy"] }
groups.long = { tier = "scheduled", tests = ["lab::fails_at_first", "lab::sum"] }
"""


class Lab(unittest.TestCase):
    """A small crate with the scripts of CI."""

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

    def run_script(self, name, arguments="", **variables):
        variables |= {"PATH": f"{ROOT}/target/components/bin:{os.environ['PATH']}", "CARGO_TARGET_DIR": "target"}
        command = [self.root / ".ci" / name, *arguments.split()]
        return subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)


class FullSuite(Lab):
    def assert_ends(self, arguments, code, text, **variables):
        result = self.run_script("full-suite", arguments, **variables)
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


class Run(Lab):
    def setUp(self):
        super().setUp()
        for check in self.root.glob(".ci/check-*"):
            check.unlink()
        self.write(".ci/install", '#!/bin/sh\n[ "$*" = toolchain ] || exit 69')
        self.write(".ci/verify", "#!/bin/sh")
        checks = 'groups.lints = { tier = "commit", checks = [".ci/verify fmt"], needs = ["vectors"] }'
        self.write(".ci/tiers.toml", TIERS.replace("scheduled", "standard") + checks)
        self.write("src/main.rs", "fn main() {}")
        subprocess.run("git init && cargo generate-lockfile", shell=True, cwd=self.root, capture_output=True, check=True)

    def assert_concludes(self, code, texts):
        result = self.run_script("run")
        self.assertEqual(result.returncode, code, result.stdout + result.stderr)
        for text in texts:
            self.assertIn(text, result.stdout.partition("the time of each step")[2])

    def test_it_passes_and_names_what_it_left_out(self):
        names = ["good", "fails_at_first", "needy", "sum"]
        self.write("src/lib.rs", "".join(f'#[test] #[ignore = "slow"] fn {name}() {{}}' for name in names))
        self.assert_concludes(0, ["leaves out lab::needy, which needs a service"])

    def test_no_failure_hides_another(self):
        self.write(".ci/verify", "#!/bin/sh\nexit 1")
        self.write("src/main.rs", "#[deny(clippy::todo)] fn main() { todo!() }")
        self.write("tests/later.rs", '#[test] fn later() { panic!() } #[test] #[ignore = "slow"] fn new() {}')
        steps = "FAILED: .ci/verify fmt;the build's lints;every test belongs to a tier;tour:"
        self.assert_concludes(1, [steps, "test quick ... FAILED", "test later ... FAILED", "lab fails_at_first", "lab sum"])


if __name__ == "__main__":
    unittest.main()
