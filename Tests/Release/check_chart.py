#!/usr/bin/python3 -B
"""Renders the Helm chart, and checks the result without a cluster. It needs helm, kubectl, promtool and ip, and takes seconds.

usage: Tests/Release/check_chart.py
"""

import pathlib
import shlex
import subprocess
import tempfile

import yaml
from release_checks import log, run

from harness.node import BINARY, ROOT
from harness.tools import installed

CHART = ROOT / "cluster/chart"
PROXY = {"name": "HTTPS_PROXY", "value": "http://proxy:3128"}
MOUNT = {"name": "keys", "mountPath": "/etc/keys"}
APPLICATION = {"namespaceSelector": {"matchLabels": {"team": "shop"}}}
EVERYTHING = {
    "tls": {"secret": "tls"},
    "ingress": {"host": "events.example.com", "tlsSecret": "public"},
    "image": {"digest": f"sha256:{'3f' * 32}"},
    "podLabels": {"team": "shop", "app.kubernetes.io/component": "other"},
    "serviceAccountName": "nodes",
    "podSecurityContext": {"runAsUser": 1234, "runAsGroup": None},
    "backup": {
        "schedule": "0 3 * * *",
        "to": "s3://backups/nightly",
        "secret": "s3",
        "serviceAccountName": "backups",
        "continuous": {"to": "s3://backups/live", "keep": "14d"},
    },
    "networkPolicy": {"from": [APPLICATION]},
    "serviceMonitor": {"enabled": True, "tokenSecret": "token"},
    "prometheusRule": {"enabled": True, "docsURL": "https://git.example.com/docs/"},
    "extraEnv": [PROXY],
    "extraVolumes": [{"name": "keys", "configMap": {"name": "keys"}}],
    "extraVolumeMounts": [MOUNT],
}
MISTAKES = {
    "a later mistake": {"access": {"confirmOpening": True}},
    "access.enabled": {"access": {"enabled": False, "applications": True}},
    "ingress.tlsSecret": {"ingress": {"host": "events.example.com"}},
    "backup.to": {"backup": {"schedule": "@daily"}},
    "takes no backup": {"backup": {"secret": "s3"}},
    "the same cluster-name": {"edges": {"options": {"cluster-name": "production"}}},
    "a place of its own": {"backup": EVERYTHING["backup"] | {"to": "s3://backups/live/"}},
    "serviceMonitor.enabled": {"prometheusRule": {"enabled": True}},
    "no alert 'Misspelt'": EVERYTHING | {"prometheusRule": {"enabled": True, "without": ["Misspelt"]}},
    "set settings.retention": {"brokers": {"options": {"retention": "7d"}}},
    "set settings.max-message": {"extraEnv": [{"name": "TIDINGS_MAX_MESSAGE", "value": "2MiB"}]},
    "configuration file": {"options": {"config": "/etc/tidings.json5"}},
    "retension": {"settings": {"retension": "7d"}},
    "lower settings.replicas": {"settings": {"replicas": 5}},
    "confirmDeletion": {"confirmDeletion": True},
    "sets the option 'auth' itself": {"extraEnv": [{"name": "TIDINGS_AUTH", "value": "none"}]},
}


def helm(values):
    return subprocess.run(
        ["helm", "template", "shop", CHART, "--values", "-"], input=yaml.dump(values), capture_output=True, text=True
    )


def render(values):
    done = helm(values)
    assert done.returncode == 0, done.stderr
    return [each for each in yaml.safe_load_all(done.stdout) if each]


def only(objects, kind, ending=""):
    [found] = [each for each in objects if each["kind"] == kind and each["metadata"]["name"].endswith(ending)]
    return found["spec"]


def pods(objects):
    specifications = [each["spec"].get("jobTemplate", each)["spec"] for each in objects if "spec" in each]
    return [each["template"] for each in specifications if "template" in each]


def run_on_file(content, *command):
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        file.write(content)
        file.flush()
        run(*command, file.name)


def check_schemas(objects):
    program = installed("kubernetes-validate", "kubernetes-validate==1.37.0") / "bin/kubernetes-validate"
    run_on_file(
        yaml.dump_all(each for each in objects if not each["apiVersion"].startswith("monitoring.")), program, "--strict"
    )


def check_mounts(objects):
    for pod in pods(objects):
        volumes = {"data", *(volume["name"] for volume in pod["spec"]["volumes"])}
        for container in pod["spec"]["containers"] + pod["spec"].get("initContainers", []):
            assert {mount["name"] for mount in container["volumeMounts"]} <= volumes, container["name"]


def check_network(objects, peers):
    """Clients reach every port that the nodes have for them, and only nodes reach the cluster port."""
    policy = only(objects, "NetworkPolicy")
    nodes, _, clients = policy["ingress"]
    declared = {
        port["containerPort"]
        for pod in pods(objects)
        for container in pod["spec"]["containers"]
        if container["name"] == "tidings"
        for port in container["ports"]
    }
    assert {port["port"] for port in clients["ports"]} == declared - {7400} and clients.get("from") == peers, clients
    assert nodes["from"] == [{"podSelector": policy["podSelector"]}], nodes
    assert all(
        policy["podSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items() for pod in pods(objects)
    )


def check_extras(objects):
    assert len(pods(objects)) == 8
    for pod in pods(objects):
        labels, user = pod["metadata"]["labels"], pod["spec"]["securityContext"]
        component = labels["app.kubernetes.io/component"]
        assert labels["team"] == "shop" and component != "other", labels
        assert pod["spec"]["serviceAccountName"] == ("backups" if "backup" in component else "nodes"), component
        assert (user["runAsUser"], user["runAsNonRoot"]) == (1234, True) and "runAsGroup" not in user, user
        for container in pod["spec"]["containers"]:
            assert container["image"].endswith("@" + EVERYTHING["image"]["digest"])
            assert PROXY in container["env"] and MOUNT in container["volumeMounts"], container["name"]


def check_alerts(objects):
    def names(rules):
        return {rule["alert"] for group in rules["groups"] for rule in group["rules"]}

    rules = only(objects, "PrometheusRule")
    assert names(yaml.safe_load((ROOT / "docker/observability/alerts.yaml").read_text())) - names(rules) == {
        "TidingsNodesMissing"
    }
    expressions = " ".join(rule["expr"] for group in rules["groups"] for rule in group["rules"])
    assert 'job="shop"' in expressions and '"tidings"' not in expressions
    links = [rule["annotations"]["runbook_url"] for group in rules["groups"] for rule in group["rules"]]
    assert all(
        link.startswith(("https://git.example.com/docs/operate/", "https://git.example.com/docs/guides/"))
        for link in links
    )
    run_on_file(yaml.dump(rules), "promtool", "check", "rules")


def check_backup(objects):
    """One pod writes the backup. It sees no secret of the nodes, and Prometheus misses it under the job that the alert names."""
    deployment = only(objects, "Deployment", "-backup")
    assert (deployment["replicas"], deployment["strategy"]) == (1, {"type": "Recreate"})
    [container] = deployment["template"]["spec"]["containers"]
    assert {mount["name"] for mount in container["volumeMounts"]} == {"token", MOUNT["name"]}
    assert container["args"][:2] == ["--keep", "14d"] and container["args"][-1] == "s3://backups/live"
    assert "http://shop-tidings-backup-source:8080" in container["args"]
    assert (
        only(objects, "Service", "-backup-source")["selector"]
        == only(objects, "Deployment", "-edge")["selector"]["matchLabels"]
    )

    monitor = only(objects, "ServiceMonitor", "-backup")
    [service] = [
        each
        for each in objects
        if each["kind"] == "Service"
        and monitor["selector"]["matchLabels"].items() <= each["metadata"]["labels"].items()
    ]
    assert service["spec"]["selector"] == deployment["selector"]["matchLabels"]
    assert service["spec"]["ports"][0]["targetPort"] == container["ports"][0]["name"]
    job = service["metadata"]["labels"][monitor["jobLabel"]]
    assert f'up{{job="{job}"}}) == 0' in (rule := backup_alert(objects)) and f'absent(up{{job="{job}"}})' in rule
    assert "absent" not in backup_alert(render(EVERYTHING | {"backup": {}}))


def backup_alert(objects):
    [group] = only(objects, "PrometheusRule")["groups"]
    return next(rule["expr"] for rule in group["rules"] if rule["alert"] == "TidingsBackupBehind")


def check_settings():
    """Other settings restart no pod, and a new cluster starts with them."""
    before, after = (
        render({}),
        render(
            {
                "brokers": {"replicas": 5},
                "settings": {"replicas": 5, "max-message": 2000000, "unstored": "a/#,b/+", "retention": None},
            }
        ),
    )
    for kind in ("StatefulSet", "Deployment"):
        assert only(before, kind)["template"] == only(after, kind)["template"], kind
    [first] = [each["data"] for each in after if each["metadata"]["name"] == "shop-tidings-settings" and "data" in each]
    assert first == {
        "TIDINGS_BOOTSTRAP": "manual",
        "TIDINGS_BOOTSTRAP_EXPECT": "5",
        "TIDINGS_REPLICAS": "5",
        "TIDINGS_MAX_MESSAGE": "2000000",
        "TIDINGS_UNSTORED": "a/#,b/+",
    }, first


def check_applications():
    """Brokers get the file too, because they sign the webhooks."""
    objects = render({"access": {"applications": True}})
    for kind in ("StatefulSet", "Deployment"):
        [container] = only(objects, kind)["template"]["spec"]["containers"]
        assert {"name": "TIDINGS_APPLICATIONS", "value": "/run/secrets/access/applications"} in container["env"], kind


def check_opening():
    """Only access.confirmOpening lifts the guard of the brokers' directories, and a rollback never opens a cluster."""
    for access, opens, guarded in (
        ({}, False, None),
        ({"enabled": False}, False, "pre-upgrade,pre-rollback"),
        ({"enabled": False, "confirmOpening": True}, True, "pre-rollback"),
    ):
        objects = render(EVERYTHING | {"access": access})
        steps = only(objects, "StatefulSet")["template"]["spec"]["initContainers"]
        assert ("tidings access open" in " ".join(steps[-1]["command"])) == opens, access
        assert opens or "access open" not in " ".join(word for step in steps for word in step["command"]), access
        hooks = {
            each["metadata"]["name"]: each["metadata"].get("annotations") for each in objects if each["kind"] == "Job"
        }
        assert next((hook["helm.sh/hook"] for name, hook in hooks.items() if name.endswith("-access")), None) == guarded
        for kind, ending in (("StatefulSet", "-broker"), ("Deployment", "-edge")):
            [container] = only(objects, kind, ending)["template"]["spec"]["containers"]
            variables = {each["name"] for each in container["env"]}
            assert variables & {"TIDINGS_AUTH", "TIDINGS_ACCESS"} == {"TIDINGS_AUTH" if guarded else "TIDINGS_ACCESS"}


def check_creation():
    """Nothing in the chart creates a cluster, and all nodes get its name."""
    for options, name in (
        ({}, "default/shop"),
        ({"cluster-name": "production"}, "production"),
        ({"cluster-name": ""}, ""),
    ):
        objects = render({"options": options})
        for kind in ("StatefulSet", "Deployment"):
            pod = only(objects, kind)["template"]["spec"]
            assert "tidings init" not in str(pod) and "--cluster-name" not in str(pod), kind
            assert {"name": "TIDINGS_CLUSTER_NAME", "value": name} in pod["containers"][0]["env"], kind


def check_kustomize(objects):
    """Kustomize refuses two objects with one name, of which Argo CD would keep only the last."""
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "all.yaml").write_text(yaml.dump_all(objects))
        pathlib.Path(folder, "kustomization.yaml").write_text("resources: [all.yaml]")
        assert len(list(yaml.safe_load_all(run("kubectl", "kustomize", folder)))) == len(objects)


def check_address_families():
    """A broker and an edge start with the rendered variables, in a pod with only IPv4, only IPv6, or both."""
    objects = render({"access": {"enabled": False}, "settings": {"replicas": 1}, "brokers": {"replicas": 1}})
    for hosts in ("10.1.0.{}",), ("fd00::{}",), ("10.1.0.{}", "fd00::{}"), ("fd00::{}", "10.1.0.{}"):
        with tempfile.TemporaryDirectory() as folder:
            pathlib.Path(folder, "secret").write_text("the cluster secret of a check\n")
            script = ["mount -t tmpfs none /run", "ip link add pod1 type veth peer name pod2"]
            for number, kind in enumerate(("StatefulSet", "Deployment"), 1):
                address = hosts[0].format(number)
                [container] = only(objects, kind)["template"]["spec"]["containers"]
                variables = {
                    each["name"]: each["value"].replace("$(POD_IP)", address)
                    for each in container["env"]
                    if "value" in each
                }
                # Kubernetes would provide the name of the brokers, the volume and the secret.
                variables |= {
                    "TIDINGS_JOIN": f"[{hosts[0].format(1)}]:7400",
                    "TIDINGS_CLUSTER_SECRET_FILE": f"{folder}/secret",
                }
                options = f"--data {folder}/data --bootstrap-expect 1 --replicas 1" if number == 1 else ""
                script += [f"ip netns add {number}", f"ip link set pod{number} netns {number} up"]
                script += [f"ip -n {number} link set lo up"]
                for host in hosts:
                    suffix = "/64 nodad" if ":" in host else "/24"
                    script += [f"ip -n {number} address add dev pod{number} {host.format(number)}{suffix}"]
                words = shlex.join([*map("=".join, variables.items()), str(BINARY)])
                script += [f"ip netns exec {number} env {words} serve {options} &"]
            for host in hosts:
                edge = f"[{host.format(2)}]" if ":" in host else host.format(2)
                client = f"ip netns exec 1 env TIDINGS_URL=http://{edge}:8080 {BINARY}"
                script += [f"{client} status --wait 1m", f"{client} pub a hello"]
                script += [f"ip netns exec 1 bash -c ': </dev/tcp/{host.format(2)}/{port}'" for port in (1883, 6379)]
            # The nodes end with the namespace of processes.
            run("unshare", "--map-root-user", "--mount", "--net", "--pid", "--fork", "bash", "-ec", "\n".join(script))


def main():
    run("helm", "lint", "--strict", CHART)
    for values, peers in (
        ({}, None),
        (EVERYTHING | {"access": {"enabled": False}}, [APPLICATION]),
        (EVERYTHING, [APPLICATION]),
    ):
        objects = render(values)
        check_schemas(objects)
        check_mounts(objects)
        check_network(objects, peers)
    check_extras(objects)
    check_alerts(objects)
    check_backup(objects)
    check_settings()
    check_applications()
    check_opening()
    check_creation()
    check_kustomize(objects)
    check_address_families()
    for advice, values in MISTAKES.items():
        done = helm(values)
        assert done.returncode != 0 and advice in done.stderr, f"{values}: {done.stderr}"
    log(f"the chart renders valid objects, and refuses {len(MISTAKES)} mistakes")


if __name__ == "__main__":
    main()
