"""Runs the manifests' pods by `podman play kube`, and stands in for what podman lacks: claims, Secrets and DNS."""

import os
import secrets
import subprocess
import sys
from copy import deepcopy
from functools import partial
from pathlib import Path
from typing import Any

import yaml
from containers import Podman, make_name
from manifests import find_objects, read_pod_template
from tests.faults.namespaces import PrivateNetwork

from cortex.bench.cluster.local_node import LocalNode, wait_for


class PodRunner:
    """Every pod gets a new address in a private network. `nodes` has a REST client for each, by its name."""

    def __init__(self, podman: Podman, network: PrivateNetwork, folder: Path, image: str) -> None:
        self.nodes: dict[str, LocalNode] = {}
        self.images = {"cortex:latest": image}
        self.secrets = {"cortex-cluster": {"secret": secrets.token_hex(32)}}
        self.key = ""
        self._podman = podman
        self._network = network
        self._folder = folder
        self._prefix = make_name()
        self._specs: dict[str, Any] = {}
        self._config_maps = find_objects(".", "ConfigMap") + find_objects("backup", "ConfigMap")
        self.publish_names()

    def play(self, name: str, kustomization: str = ".", **settings: str) -> LocalNode:
        """Start the pod of a kustomization. `settings` replace entries of the ConfigMaps."""
        node = self.nodes[name] = LocalNode(name, self._folder / f"data-{name}", 8484, 8485, 8486, key=self.key)
        self._network.attach(node)
        self._specs[name] = read_pod_template(kustomization)["spec"]
        spec = deepcopy(self._specs[name])
        if kustomization == ".":
            spec["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": f"data-{name}"}})
        paths = {one["name"]: self._make_volume(one, spec["securityContext"]["fsGroup"]) for one in spec["volumes"]}
        paths["hosts"] = self._folder / "hosts"
        spec["volumes"] = [{"name": volume, "hostPath": {"path": str(path)}} for volume, path in paths.items()]
        spec["restartPolicy"] = "Never"  # a crash has to fail the test
        for container in (*spec.get("initContainers", ()), *spec["containers"]):
            container["image"] = self.images[container["image"]]
            container["imagePullPolicy"] = "Never"
            container["volumeMounts"].append({"name": "hosts", "mountPath": "/etc/hosts"})
            container.pop("ports", None)  # podman would publish them on the host
            self._resolve_variables(container, name)
        config_maps = [{**one, "data": one["data"] | settings} for one in self._config_maps]
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"{self._prefix}-{name}"}, "spec": spec}
        # The "host" of the pod is its namespace of the private network.
        command = f"nsenter --net=/run/netns/{node.launcher[-1]} podman play kube --network=host --no-hosts -"
        self._podman.run_tool(*command.split(), stdin=yaml.dump_all([*config_maps, pod]))
        return node

    def publish_names(self) -> None:
        """Bring the pods' DNS up to date. The Service leads to the last member."""
        members = [node for name, node in self.nodes.items() if name[-1].isdigit()]
        [service] = [manifest["spec"]["serviceName"] for manifest in find_objects(".", "StatefulSet")]
        lines = [f"{node.host} {node.name}.{service}\n" for node in members]
        lines += [f"{node.host} cortex\n" for node in members[-1:]]
        (self._folder / "hosts").write_text("".join(lines))
        (self._folder / "hosts").chmod(0o644)

    def probe(self, name: str, kind: str) -> Any:
        """Send a probe as the kubelet does: to the pod's address, which is also the Host header."""
        [container] = self._specs[name]["containers"]
        request = container[kind]["httpGet"]
        ports = {port["name"]: port for port in container["ports"]}
        assert self.nodes[name].port == ports[request["port"]]["containerPort"]
        return self.nodes[name].call("GET", request["path"])

    def wait_until_ready(self, *names: str) -> None:
        self.publish_names()
        for name in names:
            for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
                wait_for(f"the {kind} of {name}", partial(self.probe, name, kind), 300)

    def execute(self, name: str, *command: str) -> str:
        return self._podman("exec", self._name_container(name), *command)

    def run_job(self, name: str) -> int:
        """Run the pod of a job's kustomization, and return its exit code."""
        self.play(name, name)
        code = int(self._podman("wait", self._name_container(name)))
        self.delete(name)
        return code

    def delete(self, *names: str) -> None:
        """Stop pods by SIGTERM and remove them. Their logs are shown if the test fails."""
        for name in names:
            command = ["podman", "logs", "--tail=30", self._name_container(name)]
            subprocess.run(command, env=self._podman.environment, stdout=sys.stderr, check=False)
            self._podman("pod", "rm", "--force", "--ignore", "--time=60", f"{self._prefix}-{name}")
            del self.nodes[name]

    def _name_container(self, name: str) -> str:
        return f"{self._prefix}-{name}-{self._specs[name]['containers'][0]['name']}"

    def _make_volume(self, volume: Any, group: int) -> Path:
        path = self._folder / volume.get("persistentVolumeClaim", {}).get("claimName", make_name())
        (path / "lost+found").mkdir(mode=0o700, parents=True, exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        if "configMap" in volume:
            [source] = [one for one in self._config_maps if one["metadata"]["name"] == volume["configMap"]["name"]]
            for name, text in source["data"].items():
                (path / name).write_text(text)
                (path / name).chmod(0o644)
        return path

    def _resolve_variables(self, container: Any, name: str) -> None:
        values = {}
        for source in [source for source in container.get("envFrom", ()) if "secretRef" in source]:
            container["envFrom"].remove(source)
            values |= self.secrets[source["secretRef"]["name"]]
        for variable in container.get("env", ()):
            match variable.get("valueFrom"):
                case {"secretKeyRef": reference}:
                    values[variable["name"]] = self.secrets[reference["name"]][reference["key"]]
                case {"fieldRef": {"fieldPath": "metadata.name"}}:
                    values[variable["name"]] = name
                case _:
                    values[variable["name"]] = variable["value"]
        container["env"] = [{"name": variable, "value": value} for variable, value in values.items()]
