# Three brokers with TLS, SASL, load balancers that have their own certificate, and declared resources.
tls: { secretName: brokers }
auth:
  superUsers: ["User:admin"]
  mechanisms: [SCRAM-SHA-512, PLAIN]
  firstUserSecretName: first-user
externalListeners:
  - name: public
    type: LoadBalancer
    port: 9094
    hosts: [kafka-0.public.test, kafka-1.public.test, kafka-2.public.test]
    tlsSecretName: public
    annotations: { external-dns.alpha.kubernetes.io/hostname: "{host}" }
    loadBalancerSourceRanges: [192.0.2.0/24]
    externalTrafficPolicy: Local
    config: { mechanisms: [SCRAM-SHA-512] }
metrics:
  tokenSecretName: metrics
  serviceMonitor: { enabled: true, labels: { release: prometheus } }
declaredResources:
  passwordsSecretName: passwords
  file: |
    [[topics]]
    name = "invoices"
    partitions = 3
    replication_factor = 3

    [[users]]
    name = "billing"
    password_file = "billing"

    [[acls]]
    principal = "User:billing"
    operations = ["read", "write"]
    resource = "topic"
    names = ["invoices"]
