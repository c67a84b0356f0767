# Flink's configuration. `run` appends the addresses of the logd cluster and its access key.

# Job managers elect their leader through logd's ZooKeeper port, and keep what a new leader needs in a bucket.
high-availability.type: zookeeper
high-availability.cluster-id: word-count
high-availability.storageDir: s3://flink/ha
high-availability.zookeeper.client.session-timeout: 10 s
zookeeper.sasl.disable: true
# Leadership outlasts the loss of the broker that the job manager was connected to.
high-availability.zookeeper.client.tolerate-suspended-connections: true

# Checkpoints go to the same bucket. With a threshold of zero the task managers write their own state, however small it is.
execution.checkpointing.dir: s3://flink/checkpoints
execution.checkpointing.interval: 2 s
execution.checkpointing.data-inline-threshold: 0 b
execution.checkpointing.tolerable-failed-checkpoints: 100
restart-strategy.exponential-delay.max-backoff: 5 s

s3.path.style.access: true
s3.endpoint.region: us-east-1
# Use the access key as it is: ask neither AWS's token service nor an instance's metadata service.
s3.aws.credentials.provider: org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider
security.delegation.tokens.enabled: false

# Everything runs on this machine, on free ports.
jobmanager.rpc.address: 127.0.0.1
jobmanager.bind-host: 127.0.0.1
rest.address: 127.0.0.1
rest.bind-address: 127.0.0.1
rest.bind-port: 0
taskmanager.host: 127.0.0.1
taskmanager.bind-host: 127.0.0.1

# Four JVMs that start at once can take long on a small machine.
rest.await-leader-timeout: 5 min
client.timeout: 5 min
pekko.ask.timeout: 1 min

parallelism.default: 2
taskmanager.numberOfTaskSlots: 2

# Flink's own start scripts would compute these.
taskmanager.cpu.cores: 1
taskmanager.memory.task.heap.size: 256m
taskmanager.memory.managed.size: 0m
taskmanager.memory.network.min: 32m
taskmanager.memory.network.max: 32m
taskmanager.memory.framework.heap.size: 128m
taskmanager.memory.framework.off-heap.size: 128m
taskmanager.memory.task.off-heap.size: 0m
taskmanager.memory.jvm-metaspace.size: 256m
taskmanager.memory.jvm-overhead.min: 192m
taskmanager.memory.jvm-overhead.max: 192m
