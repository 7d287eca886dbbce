apiVersion: v2
name: holdfast
description: A Holdfast cluster, with voters in three zones and read replicas in other regions
type: application
version: 0.8.0
appVersion: 0.8.0
# A node's id is its pod's ordinal. That needs `ordinals.start` and the label with the pod's index.
kubeVersion: ">= 1.28.0-0"
