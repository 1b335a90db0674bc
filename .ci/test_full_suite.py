"""The runner of the full suite counts nothing as passed that has not passed."""

import os
import runpy
import unittest
from pathlib import Path
from unittest.mock import patch

judge = runpy.run_path(str(Path(__file__).with_name("full-suite")))["judge"]


def outcome_without(prerequisite, **environment):
    with patch.dict(os.environ, environment, clear=True):
        return judge(101, f"panicked at x.rs:1:1:\nmissing prerequisite {prerequisite}: install it\n")[0]


class Outcomes(unittest.TestCase):
    def test_only_a_test_that_ran_and_succeeded_passes(self):
        self.assertEqual(judge(0, "test result: ok. 1 passed; 0 failed")[0], "ok")
        self.assertEqual(judge(0, "test result: ok. 0 passed; 0 failed")[0], "FAILED")
        self.assertEqual(judge(101, "test result: ok. 1 passed; 0 failed")[0], "FAILED")
        self.assertEqual(judge(None, "")[0], "FAILED")

    def test_a_missing_prerequisite_fails_in_ci_unless_it_is_allowed(self):
        self.assertEqual(outcome_without("postgres"), "ignored")
        self.assertEqual(outcome_without("postgres", CI="true"), "FAILED")
        self.assertEqual(outcome_without("virtual-machine", CI="true"), "ignored")

        workflow = {"CI": "true", "CONSIGNER_ALLOW_MISSING": "helm vectors/bls/*"}
        self.assertEqual(outcome_without("vectors/bls/sign", **workflow), "ignored")
        self.assertEqual(outcome_without("vectors/eip3076", **workflow), "FAILED")


if __name__ == "__main__":
    unittest.main()
