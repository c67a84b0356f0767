# A running cluster at the first step of being secured.
tls: { secretName: brokers, allowInsecure: true }
auth: { superUsers: ["User:CN=logd"], mechanisms: [SCRAM-SHA-512] }
config:
  tls: { mode: optional }
  rpc: { tls: optional }
  auth: { required: false, acls: log }
