#!/usr/bin/env python3
"""Pushes the images of tests/images/make to a registry's `library`. Unlike Docker, it does not spend time on compression.

Usage: push.py ARCHIVE REGISTRY_URL CA_FILE
"""

import hashlib
import json
import ssl
import sys
import tarfile
import urllib.request

archive, registry, ca_file = tarfile.open(sys.argv[1]), sys.argv[2], sys.argv[3]
opener = urllib.request.build_opener(
    urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca_file))
)
uploaded = {}


def send(method, url, data=b"", content_type="application/octet-stream"):
    return opener.open(urllib.request.Request(url, data, {"Content-Type": content_type}, method=method))


def upload(repository, path, media_type):
    uploads = f"{registry}/v2/{repository}/blobs/uploads/"
    if path in uploaded:
        source, descriptor = uploaded[path]
        send("POST", f"{uploads}?mount={descriptor['digest']}&from={source}")
        return descriptor
    data = archive.extractfile(f"./{path}").read()
    digest = "sha256:" + hashlib.sha256(data).hexdigest()
    send("PUT", f"{send('POST', uploads).headers['Location']}&digest={digest}", data)
    uploaded[path] = repository, {"mediaType": media_type, "digest": digest, "size": len(data)}
    return uploaded[path][1]


for image in json.load(archive.extractfile("./manifest.json")):
    name, tag = f"library/{image['RepoTags'][0]}".split(":")
    manifest = {
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": upload(name, image["Config"], "application/vnd.oci.image.config.v1+json"),
        "layers": [upload(name, layer, "application/vnd.oci.image.layer.v1.tar") for layer in image["Layers"]],
    }
    send("PUT", f"{registry}/v2/{name}/manifests/{tag}", json.dumps(manifest).encode(), manifest["mediaType"])
