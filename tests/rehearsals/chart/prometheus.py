"""A real Prometheus that discovers its targets from the API server. Only the Prometheus Operator is a stand-in."""

import json
import re
import urllib.parse
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from tests.support.product import ROOT, free_port, spawn

from .control_plane import KUBERNETES, Object
from .release import Release

GROUP = "apis/monitoring.coreos.com/v1"
SUPPLIED = ROOT / "docs/monitoring/alerts.yml"


def _scrape_config(release: Release, monitor: Object) -> Object:
    """Selects and labels targets as the operator does. Without `jobLabel`, the job is the Service's name."""
    [endpoint] = monitor["endpoints"]
    assert {*monitor, *endpoint} == {"selector", "endpoints", "port", "interval"}, f"not translated: {monitor}"
    wanted = {"service_label_" + re.sub(r"\W", "_", key): it for key, it in monitor["selector"]["matchLabels"].items()}
    wanted["endpoint_port_name"] = endpoint["port"]
    labels = {"job": "service_name", "service": "service_name", "namespace": "namespace", "pod": "pod_name"}
    labels |= {"container": "pod_container_name", "endpoint": "endpoint_port_name"}
    keep = [{"source_labels": [f"__meta_kubernetes_{k}"], "action": "keep", "regex": it} for k, it in wanted.items()]
    copy = [{"source_labels": [f"__meta_kubernetes_{it}"], "target_label": name} for name, it in labels.items()]
    discovery = {"role": "endpoints", "kubeconfig_file": str(release.kubeconfig)}
    return {
        "job_name": f"serviceMonitor/{release.namespace}",
        "scrape_interval": endpoint["interval"],
        "kubernetes_sd_configs": [discovery | {"namespaces": {"names": [release.namespace]}}],
        "relabel_configs": keep + copy,
    }


class Prometheus:
    """Evaluates the releases' PrometheusRules, and the supplied file, with their real waiting times."""

    def __init__(self, cleanup: ExitStack, work: Path, releases: list[Release]) -> None:
        scrapes, files = [], [SUPPLIED]
        for release in releases:
            scrapes += [_scrape_config(release, it["spec"]) for it in release.get("servicemonitors", GROUP)["items"]]
            for rule in release.get("prometheusrules", GROUP)["items"]:
                files.append(release.directory / f"{rule['metadata']['name']}.yml")
                files[-1].write_text(json.dumps(rule["spec"]))
        config = {"global": {"evaluation_interval": "2s"}, "scrape_configs": scrapes, "rule_files": files}
        (work / "prometheus.yml").write_text(json.dumps(config, default=str))
        self.address = f"127.0.0.1:{free_port()}"
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address={self.address}"]
        # Debian's build has no Kubernetes discovery.
        spawn(cleanup, [KUBERNETES / "prometheus", *flags], work / "prometheus.log", cwd=work)

    def _get(self, path: str) -> Object:
        with urllib.request.urlopen(f"http://{self.address}/api/v1/{path}") as response:
            return dict(json.load(response)["data"])

    def values(self, expression: str) -> list[float]:
        return [float(it["value"][1]) for it in self._get(f"query?query={urllib.parse.quote(expression)}")["result"]]

    def critical_alerts(self, release: Release, *states: str) -> set[tuple[str, str]]:
        """Returns the release's critical alerts in these states, each as "chart" or "supplied" and its name."""
        return {
            ("supplied" if group["file"] == str(SUPPLIED) else "chart", rule["name"])
            for group in self._get("rules")["groups"]
            for rule in group["rules"]
            for alert in rule["alerts"]
            if alert["state"] in states
            and (alert["labels"]["namespace"], alert["labels"]["severity"]) == (release.namespace, "critical")
        }
