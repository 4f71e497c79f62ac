apiVersion: v2
name: zlayer
description: Replicated SQLite, an etcd server, or your own application on zlayer-consensus
version: 0.11.0
# The preStop hook sleeps without a shell.
kubeVersion: ">=1.30.0-0"
