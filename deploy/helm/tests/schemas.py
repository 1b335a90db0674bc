"""Kubernetes' own kinds fit its schemas, without unknown fields."""

import json
import subprocess
import tempfile
import unittest

from chart import variants

# The validator has no schemas for these.
CUSTOM = ("cert-manager.io/", "monitoring.coreos.com/")


class Schemas(unittest.TestCase):
    def test_all_variants_validate(self):
        objects = [found for _, rendered in variants() for found in rendered.objects]
        distinct = {json.dumps(found) for found in objects if not found["apiVersion"].startswith(CUSTOM)}
        with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
            file.write("\n---\n".join(sorted(distinct)))
            file.flush()
            done = subprocess.run(["kubernetes-validate", "--strict", file.name], capture_output=True, text=True, check=False)
        said = done.stdout + done.stderr
        self.assertEqual(done.returncode, 0, said)
        self.assertEqual(said.count(" passed for resource "), len(distinct), said)
