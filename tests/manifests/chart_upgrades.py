"""Upgrades the chart with the real Helm against an imitation of Kubernetes. chart.sh runs this.

HELM is the program, RELEASED_CHART is a directory with the chart of version 0.5.0, and
DEFAULT_VALUES is a file that gives every default that values.yaml shows.
"""

import json
import os
import re
import shutil
import subprocess
import tempfile
import threading
import unittest
from pathlib import Path

from fake_kubernetes import Kubernetes

CHART = Path(__file__).resolve().parents[2] / "k8s/chart"
RELEASED_CHART = os.environ.get("RELEASED_CHART", "")

# A value of each kind, none of which is the default.
VALUES = {
    "archiver.enabled": True,
    "archiver.envSecret": "env",
    "archiver.filesSecret": "files",
    "archiver.options": ["--keep-days=90"],
    "archiver.resources.limits.memory": "1Gi",
    "archiver.serviceAccountName": "archiver",
    "clusterDomain": "example.internal",
    "config.api.admin_calls": False,
    "config.backup.max_age_s": 600,
    "config.keys.max_bytes": 2147483648,
    "config.tls.client_ca_file": "/etc/paxosd/ca.crt",
    "config.tls.mode": "optional",
    "image.pullPolicy": "Never",
    "image.pullSecrets": ["registry"],
    "image.repository": "registry.example.com:5000/paxosd",
    "image.tag": "1@sha256:" + "0" * 64,
    "machines": 5,
    "monitoring.alerts": "groups: [{name: paxosd}]",
    "monitoring.dashboard": '{"panels": [{}]}',
    "monitoring.enabled": True,
    "monitoring.interval": "1m",
    "monitoring.labels.release": "prometheus",
    "monitoring.tokenSecret": "monitoring",
    "networkPolicy": False,
    r"nodeSelector.example\.com/storage": "",
    "platformAssignsUser": True,
    "podAnnotations.team": "storage",
    "podSecurityContext.runAsUser": 1000,
    "priorityClassName": "high",
    "resources.limits.cpu": "2",
    "resources.limits.memory": "8Gi",
    "service.annotations.internal": "true",
    "service.type": "NodePort",
    "spread": "required",
    "tlsSecret": "tls",
    "tokensSecret": "tokens",
    "tolerations": [{"key": "storage", "operator": "Exists"}],
}
ALL_VALUES = [f"--set-json={path}={json.dumps(value)}" for path, value in VALUES.items()]
# Without any value, Helm reuses the earlier values by itself.
FORGET = "--reset-values"


class Release(unittest.TestCase):
    """Gives each test an empty Kubernetes, and runs Helm on the release `paxos`."""

    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.kubernetes = self.enterContext(Kubernetes())
        threading.Thread(target=self.kubernetes.serve_forever, args=[0.01]).start()
        self.addCleanup(self.kubernetes.shutdown)
        (self.directory / "kubeconfig").write_text(self.kubernetes.kubeconfig())

    def helm(self, command: str, chart: Path, *options: str) -> subprocess.CompletedProcess[str]:
        # No variable of the caller may point Helm at a real cluster.
        environment = {"HOME": str(self.directory), "KUBECONFIG": f"{self.directory}/kubeconfig"}
        program = shutil.which(os.environ["HELM"]) or os.environ["HELM"]
        common = ["--no-hooks", "--disable-openapi-validation"]
        words = [program, command, "paxos", str(chart), *common, *options]
        return subprocess.run(words, env=environment, capture_output=True, text=True, timeout=120)

    def install(self, *options: str, chart: Path = CHART) -> None:
        result = self.helm("install", chart, *options)
        self.assertEqual(result.returncode, 0, result.stderr)

    def upgrade(self, *options: str, chart: Path = CHART) -> None:
        result = self.helm("upgrade", chart, *options)
        self.assertEqual(result.returncode, 0, result.stderr)

    def refusal(self, *options: str, chart: Path = CHART) -> str:
        result = self.helm("upgrade", chart, *options)
        self.assertNotEqual(result.returncode, 0, f"{options} is accepted")
        return result.stderr

    def assert_drops(self, paths: list[str], *options: str, chart: Path = CHART) -> str:
        """The refusal names exactly these values. Returns the option that confirms it."""
        refusal = self.refusal(*options, chart=chart)
        self.assertIn(f"given before: {', '.join(sorted(paths))}.\n", refusal)
        return "--set=" + refusal.split("confirm it with --set ")[1].split()[0]

    def text_of(self, kind: str, name: str = "paxos") -> str:
        return json.dumps(self.kubernetes.objects[kind, name])

    def published(self, chart: Path, tag: str) -> Path:
        """A copy with another default image, as scripts/publish.sh makes it."""
        copy = Path(shutil.copytree(chart, self.directory / tag))
        helpers = copy / "templates/_helpers.tpl"
        default = "image: {repository: paxos-node, tag: latest}"
        image = f'image: {{repository: example.com/paxosd, tag: "{tag}"}}'
        helpers.write_text(helpers.read_text().replace(default, image))
        return copy


class DroppedValues(Release):
    """These tests install `earlier`, and upgrade to the present chart."""

    earlier = CHART

    def test_every_forgotten_value_is_named(self) -> None:
        self.install(*ALL_VALUES, chart=self.earlier)
        self.assert_drops(list(VALUES), FORGET)
        others = [option for option in ALL_VALUES if "archiver.options" not in option]
        self.assert_drops(["archiver.options"], *others)
        self.upgrade(*ALL_VALUES)

    def test_reused_values_pass_and_stay_protected(self) -> None:
        self.install(*ALL_VALUES, chart=self.earlier)
        self.upgrade("--reuse-values", "--set=machines=7")
        self.assertIn("--keep-days=90", self.text_of("Deployment", "paxos-archiver"))
        self.assert_drops(list(VALUES), FORGET)

    def test_defaults_may_be_omitted(self) -> None:
        self.install("--set=machines=3,spread=preferred,forceRevision=1", chart=self.earlier)
        self.upgrade("--values", os.environ["DEFAULT_VALUES"])
        self.upgrade(FORGET)

    def test_settings_that_the_chart_generates_are_not_given_values(self) -> None:
        archiver = "archiver.envSecret=env,archiver.filesSecret=files,archiver.enabled"
        self.install(f"--set=tlsSecret=both,tokensSecret=both,{archiver}=true", chart=self.earlier)
        self.assert_drops(["tlsSecret", "tokensSecret"], f"--set={archiver}=false")
        self.upgrade(f"--set=tlsSecret=,tokensSecret=,{archiver}=false")

    def test_an_empty_setting_is_a_value(self) -> None:
        self.install("--set=tokensSecret=tokens,config.api.tokens_file=", chart=self.earlier)
        self.assert_drops(["config.api.tokens_file", "tokensSecret"], FORGET)

    def test_a_named_default_passes(self) -> None:
        given = "--set=machines=5,spread=required,networkPolicy=false,archiver.options={--x}"
        self.install(given, chart=self.earlier)
        self.upgrade(
            "--set=machines=3,spread=preferred,networkPolicy=true", "--set-json=archiver.options=[]"
        )
        self.assertIn(("NetworkPolicy", "paxos"), self.kubernetes.objects)
        self.upgrade(FORGET)

    def test_a_removed_default_is_a_value(self) -> None:
        self.install("--set=resources.limits=null", chart=self.earlier)
        self.assert_drops(["resources.limits.memory"], FORGET)
        self.upgrade("--set=resources.limits=null")
        self.assertNotIn("4608Mi", self.text_of("StatefulSet"))

    def test_a_confirmation_covers_only_the_named_values(self) -> None:
        self.install("--set=machines=5,config.log.level=debug", chart=self.earlier)
        confirmation = self.assert_drops(["config.log.level"], "--set=machines=5")
        self.assert_drops(["config.log.level", "machines"], confirmation)
        self.assert_drops(["config.log.level"], "--set=machines=5,forceRevision=2")
        self.upgrade("--set=machines=5", confirmation)
        self.assertNotIn("debug", self.text_of("ConfigMap"))
        self.upgrade("--set=machines=5")

    def test_complete_values_may_drop_any_value(self) -> None:
        self.install(*ALL_VALUES, chart=self.earlier)
        self.upgrade("--set=valuesComplete=true,machines=5,spread=required")
        self.upgrade("--set=valuesComplete=true,machines=5")
        self.assert_drops(["machines", "valuesComplete"], FORGET)

    def test_only_the_default_tag_follows_a_published_chart(self) -> None:
        self.install(chart=self.published(self.earlier, "1.0"))
        self.assert_drops(["image.repository"], FORGET)
        second = self.published(CHART, "2.0")
        self.upgrade(FORGET, chart=second)
        self.assertIn("example.com/paxosd:2.0", self.text_of("StatefulSet"))
        self.upgrade("--set=image.tag=2.0", chart=second)
        self.assert_drops(["image.tag"], FORGET, chart=self.published(CHART, "3.0"))

    def test_annotations_of_other_tools_are_not_given_values(self) -> None:
        self.install(chart=self.earlier)
        objects = self.kubernetes.objects
        objects["Service", "paxos"]["metadata"]["annotations"]["example.com/pool"] = "first"
        pod = objects["StatefulSet", "paxos"]["spec"]["template"]
        pod["metadata"]["annotations"] = {"kubectl.kubernetes.io/restartedAt": "now"}
        self.upgrade("--reuse-values")

    def test_a_parent_chart_keeps_its_own_values(self) -> None:
        given = "--set=global.password=hunter2,paxosd.enabled=true,paxosd.machines=5"
        self.install(given, chart=self.parent_of(self.earlier, "earlier"))
        parent = self.parent_of(CHART, "present")
        confirmation = self.assert_drops(["machines"], FORGET, chart=parent)
        self.upgrade(confirmation, chart=parent)

    def parent_of(self, chart: Path, directory: str) -> Path:
        parent = self.directory / directory
        shutil.copytree(chart, parent / "charts/paxosd")
        dependency = {"name": "paxosd", "version": "*", "condition": "paxosd.enabled"}
        metadata = {"apiVersion": "v2", "name": "shop", "version": "1.0.0"}
        (parent / "Chart.yaml").write_text(json.dumps(metadata | {"dependencies": [dependency]}))
        return parent


@unittest.skipUnless(RELEASED_CHART, "needs the chart of the last release")
class DroppedValuesOfTheLastRelease(DroppedValues):
    earlier = Path(RELEASED_CHART)


class Record(Release):
    def test_the_record_holds_no_value(self) -> None:
        self.install("--set=global.password=hunter2,podAnnotations.key=hunter2")
        self.assertNotRegex(self.text_of("ConfigMap"), "hunter2|password")

    def test_a_new_release_records_only_its_repository(self) -> None:
        # This fails if values.yaml sets a value that "paxosd.presets" lacks, or the reverse.
        self.install()
        annotations = self.kubernetes.objects["ConfigMap", "paxos"]["metadata"]["annotations"]
        self.assertEqual(list(json.loads(annotations["paxosd-given-values"])), ["image.repository"])

    def test_a_default_that_values_yaml_sets_needs_a_confirmation(self) -> None:
        self.install("--set=resources.limits.memory=8Gi")
        default = ("--reuse-values", "--set=resources.limits.memory=4608Mi")
        self.upgrade(*default, self.assert_drops(["resources.limits.memory"], *default))
        self.upgrade("--reuse-values")

    def test_null_needs_a_confirmation(self) -> None:
        # The chart cannot tell this null from a key whose value was forgotten in a values file.
        self.install("--set=priorityClassName=high,archiver.options={--keep-days=90}")
        null = "--set=priorityClassName=null,archiver.options=null"
        self.upgrade(null, self.assert_drops(["priorityClassName", "archiver.options"], null))
        self.upgrade(FORGET)

    def test_the_record_outlasts_the_config_map(self) -> None:
        self.install("--set=config.learner.retain_values=1000")
        del self.kubernetes.objects["ConfigMap", "paxos"]
        self.assert_drops(["config.learner.retain_values"], FORGET)

    def test_an_edit_of_the_config_map_needs_a_confirmation(self) -> None:
        self.install("--set=config.learner.retain_values=1000")
        files = self.kubernetes.objects["ConfigMap", "paxos"]["data"]
        files["cluster.yaml"] = files["cluster.yaml"].replace("values: 1000", "values: 9000")
        self.assert_drops(["the edits of the ConfigMap"], "--reuse-values")


class DeletedClaims(Release):
    RESTART = ("--reuse-values", "--set=podAnnotations.restarted=once")

    def setUp(self) -> None:
        super().setUp()
        self.install("--set=machines=5")
        for number in range(1, 6):
            ready = {"conditions": [{"type": "Ready", "status": "True"}]}
            self.kubernetes.add("Pod", f"paxos-{number}", status=ready)
            deleted = {"deletionTimestamp": "2026-01-02T00:00:00Z"} if number in (2, 5) else {}
            self.kubernetes.add("PersistentVolumeClaim", f"data-paxos-{number}", metadata=deleted)

    def test_a_restart_is_refused_unless_it_is_forced(self) -> None:
        refusal = self.refusal(*self.RESTART)
        self.assertEqual(claims_in(refusal), ["data-paxos-2", "data-paxos-5"])
        for advice in ("is gone when", "paxosd backup", "kubectl delete pod -n default paxos-2"):
            self.assertIn(advice, refusal)
        self.assertIn("forceRevision=2", refusal)
        self.upgrade(*self.RESTART, "--set=forceRevision=2")

    def test_shrinking_is_refused_for_the_pods_that_it_removes(self) -> None:
        self.assertEqual(claims_in(self.refusal("--set=machines=3")), ["data-paxos-5"])
        self.kubernetes.add("PersistentVolumeClaim", "data-paxos-5")
        self.upgrade("--set=machines=3")

    def test_an_upgrade_that_ends_no_pod_passes(self) -> None:
        self.upgrade("--set=machines=7,config.log.level=debug")

    def test_a_stuck_update_is_not_completed(self) -> None:
        for number in range(1, 6):
            self.kubernetes.add("Pod", f"paxos-{number}")
        status = {"replicas": 5, "updatedReplicas": 1}
        self.kubernetes.objects["StatefulSet", "paxos"]["status"] = status
        refusal = self.refusal("--reuse-values")
        self.assertEqual(claims_in(refusal), ["data-paxos-2", "data-paxos-5"])


def claims_in(refusal: str) -> list[str]:
    return re.findall(r"claim (\S+) is being deleted", refusal)


if __name__ == "__main__":
    unittest.main()
