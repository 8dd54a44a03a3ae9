apiVersion: v2
name: outlive
description: Programs and key-value pairs that survive the loss of a node, with every synced write
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
