"""Applies a manifest, waits for the rollout of its last Deployment, asks why that has trouble, and follows the log of
a pod with the label app=NAME-OF-THE-DEPLOYMENT. It needs the release's archive of the API, unpacked:

    sudo apt install python3-grpcio python3-protobuf python3-yaml
    /usr/bin/python3 client.py wherry-api_0.1.0 hello.yaml
"""

import base64
import json
import os
import sys
from pathlib import Path
from urllib.parse import urlsplit

import grpc
import yaml
from google.protobuf import descriptor_pb2, message_factory


def connect(file):
    """Returns a channel for a kubeconfig's current context."""
    config = yaml.safe_load(Path(file).expanduser().read_text())

    def named(kind, name):
        return next(entry[kind] for entry in config[kind + "s"] if entry["name"] == name)

    context = named("context", config["current-context"])
    cluster, user = named("cluster", context["cluster"]), named("user", context["user"])
    pems = cluster["certificate-authority-data"], user.get("client-key-data"), user.get("client-certificate-data")
    credentials = grpc.ssl_channel_credentials(*(pem and base64.b64decode(pem) for pem in pems))
    if "token" in user:
        credentials = grpc.composite_channel_credentials(credentials, grpc.access_token_call_credentials(user["token"]))
    host = urlsplit(cluster["server"]).hostname
    options = [("grpc.ssl_target_name_override", cluster.get("tls-server-name", host))]
    return grpc.secure_channel(f"[{host}]:7443" if ":" in host else f"{host}:7443", credentials, options)


class API:
    """Makes calls by the descriptor set, so that no code has to be generated."""

    def __init__(self, archive, channel):
        files = descriptor_pb2.FileDescriptorSet.FromString(Path(archive, "descriptors.binpb").read_bytes()).file
        self.messages = message_factory.GetMessages(files)
        self.methods = {f"{s.name}/{m.name}": m for f in files for s in f.service for m in s.method}
        self.channel = channel

    def call(self, path, **fields):
        """Returns the response of a method, or an iterator if it sends a stream."""
        method = self.methods[path]
        request, response = self.messages[method.input_type[1:]], self.messages[method.output_type[1:]]
        kind = self.channel.unary_stream if method.server_streaming else self.channel.unary_unary
        return kind("/wherry.v1." + path, request.SerializeToString, response.FromString)(request(**fields))


def rollout(api, applied):
    """Watches a Deployment until its rollout has ended, and reports whether it has succeeded."""
    for event in api.call("Resources/Watch", target=applied.target, format="FORMAT_JSON"):
        spec, status = (json.loads(event.object.json)[part] for part in ("spec", "status"))
        reasons = {condition["reason"] for condition in status.get("conditions", [])}
        ready = "NewReplicaSetAvailable" in reasons and status.get("availableReplicas", 0) >= spec["replicas"]
        if status.get("observedGeneration", 0) >= applied.generation and (ready or "ProgressDeadlineExceeded" in reasons):
            return ready
    sys.exit("the watch has ended")


def main(archive, manifest):
    api = API(archive, connect(os.environ.get("KUBECONFIG") or "~/.kube/config"))

    applied = None
    for result in api.call("Resources/Apply", manifest=Path(manifest).read_text()):
        outcome = result.DESCRIPTOR.fields_by_name["outcome"].enum_type.values_by_number[result.outcome].name
        print(result.kind, result.target.name, outcome, list(result.warnings), flush=True)
        if result.kind == "Deployment":
            applied = result
    if applied is None:
        return
    namespace, name = applied.target.namespace, applied.target.name

    print("waiting for the rollout, at most for its progressDeadlineSeconds", flush=True)
    done = rollout(api, applied)

    for chain in api.call("Status/ExplainObject", resource="deployments.apps", namespace=namespace, name=name).chains:
        for step in chain.steps:
            print("why:", step.object.kind, step.object.name, step.cause, step.advice, flush=True)
    if not done:
        sys.exit("the rollout has failed")

    target = {"resource": "pods", "namespace": namespace}
    pods = api.call("Resources/List", target=target, selection={"labels": f"app={name}"}, format="FORMAT_JSON").objects
    if not pods:
        sys.exit(f"no pod has the label app={name}")
    for part in api.call("Pods/Logs", namespace=namespace, pod=json.loads(pods[0].json)["metadata"]["name"], follow=True):
        sys.stdout.buffer.write(part.data)
        sys.stdout.flush()


if len(sys.argv) != 3:
    sys.exit("usage: client.py ARCHIVE-DIRECTORY MANIFEST")
main(*sys.argv[1:])
