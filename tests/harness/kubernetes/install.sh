#!/bin/bash
# install.sh DIRECTORY: downloads Kubernetes and its container runtime into a new directory, which may then be moved.
set -eu
mkdir -p "$1"/{bin,debian,pause}
micromamba create -qy -p "$1/env" --override-channels -c conda-forge \
    kubernetes-{server,node,client}=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16 coredns=1.8.4

cd "$1/debian"
apt-get download containerd runc containernetworking-plugins catatonit
for package in *.deb; do
    dpkg-deb -x "$package" .
    rm "$package"
done

# Not every kernel has the parts of nftables that kube-proxy needs.
for name in ip{,6}tables{,-save,-restore}; do
    ln -s /usr/sbin/xtables-legacy-multi "$1/bin/$name"
done

# The image of the process that holds the namespaces of a Pod.
cd "$1/pause"
tar -cf layer.tar -C "$1/debian/usr/bin" catatonit
echo '{"architecture": "amd64", "os": "linux", "config": {"Entrypoint": ["/catatonit", "-P"], "User": "65535:65535"},
    "rootfs": {"type": "layers", "diff_ids": ["sha256:'"$(sha256sum layer.tar | cut -c-64)"'"]}}' >config.json
echo '[{"Config": "config.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"]}]' >manifest.json
tar -cf ../pause.tar ./*
