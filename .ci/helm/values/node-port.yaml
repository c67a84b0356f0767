# Five brokers with mTLS on an IPv6 network, reached through one node's name.
replicas: 5
bindAddress: "[::]"
tls: { secretName: brokers }
auth: { superUsers: ["User:CN=admin,O=Shop", "User:CN=ops"] }
externalListeners:
  - name: nodes
    type: NodePort
    port: 9094
    firstNodePort: 31090
    hosts: [node.test, node.test, node.test, node.test, node.test]
