apiVersion: v2
name: logd
description: A partitioned, replicated log broker that speaks the Kafka protocol
type: application
version: 0.1.6
appVersion: 0.1.6
kubeVersion: ">=1.25.0-0"
