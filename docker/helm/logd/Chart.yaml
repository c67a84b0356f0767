apiVersion: v2
name: logd
description: A partitioned, replicated log broker that speaks the Kafka protocol
type: application
version: 0.1.5
appVersion: 0.1.5
kubeVersion: ">=1.25.0-0"
