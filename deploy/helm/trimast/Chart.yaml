apiVersion: v2
name: trimast
description: A cluster manager and job scheduler whose jobs keep running when its leader fails
type: application
version: 2.1.0
appVersion: 2.1.0
kubeVersion: ">=1.30.0-0"
