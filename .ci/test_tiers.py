"""No test drops out of CI unnoticed."""

import re
import runpy
import subprocess
import tempfile
import unittest
from pathlib import Path

import tiers

HERE = Path(__file__).resolve().parent
plan = runpy.run_path(str(HERE / "plan"))

EXAMPLE = """
[groups]
always = { tier = "commit", tests = ["raft::disk::*"], checks = [".ci/check-docs --all"] }
raft = { tier = "standard", tests = ["raft::disk::full::*"] }
api = { tier = "standard", tests = ["api::page::*"] }
long = { tier = "scheduled", tests = ["raft::disk::full::x"] }
platform = { tier = "scheduled", checks = [".ci/check-systemd"] }
"""
TABLE = tiers.parse(EXAMPLE)
TESTS = ["raft::disk::a", "raft::disk::full::x", "raft::disk::full::y", "api::page::a"]
FILES = [".ci/check-docs", ".ci/check-systemd"]
SCHEDULED = "part_systemd() { .ci/check-systemd; }"


def chosen(up_to):
    return [group.name for group in plan["groups_up_to"](TABLE, up_to)]


class Faults(unittest.TestCase):
    def assert_one(self, faults, text):
        (fault,) = faults
        self.assertIn(text, fault)

    def test_the_example_has_none(self):
        self.assertEqual(list(tiers.faults_of_form(TABLE)), [])
        self.assertEqual(list(tiers.faults_against_tests(TABLE, TESTS)), [])
        self.assertEqual(list(tiers.faults_against_files(TABLE, FILES, SCHEDULED)), [])

    def test_a_test_goes_where_it_is_named_else_to_its_innermost_module(self):
        self.assertEqual([TABLE.place(test)[0].name for test in TESTS], ["always", "long", "raft", "api"])

    def test_a_test_without_a_tier(self):
        self.assert_one(tiers.faults_against_tests(TABLE, [*TESTS, "raft::disks::a"]), "raft::disks::a belongs to no tier")

    def test_a_pattern_that_places_nothing(self):
        self.assert_one(tiers.faults_against_tests(TABLE, TESTS[:-1]), "api::page::* in the group api places no")
        self.assert_one(tiers.faults_against_tests(TABLE, TESTS[1:]), "raft::disk::* in the group always places no")

    def test_an_excuse_for_a_test_that_is_gone(self):
        table = tiers.parse(EXAMPLE + '[[excuses]]\ntests = ["api::page::b"]\nlacks = "a browser"\nwhen = "true"')
        self.assert_one(tiers.faults_against_tests(table, TESTS), "api::page::b excuses no")

    def test_a_table_of_the_wrong_form(self):
        for right, wrong, text in [
            ("api::page::*", "*", "write * as"),
            ("api::page::*", "api::*", "write api::* as"),
            ("api::page::*", "api::p*", "write api::p* as"),
            ("api::page::*", "raft::disk::*", "stands 2 times"),
            ('"commit"', '"weekly"', "one of the tiers"),
            ("[groups]", 'excuses = [{ groups = ["gone"], lacks = "", when = "" }]\n[groups]', "names the group gone"),
            (', tests = ["raft::disk::full::x"]', "", "runs nothing"),
        ]:
            with self.subTest(wrong):
                self.assert_one(tiers.faults_of_form(tiers.parse(EXAMPLE.replace(right, wrong))), text)

    def test_a_check_that_is_gone(self):
        self.assert_one(tiers.faults_against_files(TABLE, FILES[1:], SCHEDULED), "is not there")

    def test_a_check_that_nothing_runs(self):
        self.assert_one(tiers.faults_against_files(TABLE, [*FILES, ".ci/check-new"], SCHEDULED), "check-new belongs to no")
        self.assert_one(tiers.faults_against_files(TABLE, FILES, f"# {SCHEDULED}"), "no part of .ci/scheduled calls")


class Choice(unittest.TestCase):
    def test_tiers_can_be_asked_for(self):
        self.assertEqual(chosen("commit"), ["always"])
        self.assertEqual(chosen("standard"), ["always", "raft", "api"])
        self.assertEqual(chosen("scheduled"), ["always", "raft", "api", "long"])

    def test_run_gets_groups_and_checks_by_tier(self):
        with tempfile.TemporaryDirectory() as directory:
            plan["write_lists"](Path(directory), TABLE.groups[:3], ["jq"])
            written = {file.name: text for file in Path(directory).iterdir() if (text := file.read_text())}
        groups = {"commit.groups": "always\n", "standard.groups": "raft\napi\n"}
        self.assertEqual(written, {**groups, "commit.checks": ".ci/check-docs --all\n", "needs": "jq\n"})


class ProjectTable(unittest.TestCase):
    def test_install_knows_every_need(self):
        known = re.findall(r"^missing_for_(\S+)\(\)", (HERE / "install").read_text(), re.MULTILINE)
        self.assertEqual({need for group in tiers.read().groups for need in group.needs} - set(known), set())

    def test_scheduled_runs_every_part_that_it_has(self):
        listed = subprocess.check_output([HERE / "scheduled", "--list"], text=True).split()
        functions = re.findall(r"^part_(\S+)\(\)", (HERE / "scheduled").read_text(), re.MULTILINE)
        self.assertCountEqual({part.split("/")[0] for part in listed}, functions)

        # The part `upgrade` runs the group `last-release`.
        suites = [part.removeprefix("suites/") for part in listed if part.startswith("suites/")]
        groups = [group.name for group in tiers.read().groups if group.tier == "scheduled" and group.tests]
        self.assertCountEqual([*suites, "last-release"], ["quick", "commit", "standard", *groups])

    def test_only_vectors_that_cannot_be_had_are_excused(self):
        for folder, variable, expected in [
            ("", "", {"vectors", "unpublished-vectors"}),
            ("target/vectors", "", {"unpublished-vectors"}),
            ("downloaded", "downloaded", {"unpublished-vectors"}),
            ("complete/signing-kat", "complete", set()),
            ("../shared/vectors", "", set()),
        ]:
            with self.subTest(folder), tempfile.TemporaryDirectory() as directory:
                clone = Path(directory, "clone")
                (clone / folder).mkdir(parents=True)
                excused = set()
                for excuse in tiers.read().excuses:
                    if subprocess.call(["bash", "-c", excuse.when], cwd=clone, env={"CONSIGNER_VECTORS": variable}) == 0:
                        excused.update(excuse.groups)
                self.assertEqual(excused, expected)


if __name__ == "__main__":
    unittest.main()
