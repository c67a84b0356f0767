"""Usage: BROKERS JARS. Streams the topic `in` to files and to the topic `out`.

Its input is a timestamp. It then stops streaming, and prints the files' rows and the records since that time.
"""

import pathlib
import sys

from pyspark.sql import SparkSession

from harness.java import JAVA

brokers = {"kafka.bootstrap.servers": sys.argv[1]}
source = brokers | {"subscribe": "in", "kafka.isolation.level": "read_committed", "failOnDataLoss": "true"}
# Spark has its own copies of the connector's other dependencies.
jars = [str(jar) for pattern in ("*kafka*.jar", "commons-pool2*.jar") for jar in pathlib.Path(sys.argv[2]).glob(pattern)]
spark = SparkSession.builder.master("local[2]").config(map={
    "spark.driver.extraClassPath": ":".join(jars), "spark.driver.extraJavaOptions": " ".join(JAVA[1:]), "spark.local.dir": ".",
    "spark.ui.enabled": "false", "spark.ui.showConsoleProgress": "false", "spark.sql.streaming.pollingDelay": "300ms"}).getOrCreate()

rows = spark.readStream.load(format="kafka", startingOffsets="earliest", **source).selectExpr("cast(value as string) value")
queries = [rows.writeStream.start("files", format="text", checkpointLocation="files-checkpoint"),
           rows.writeStream.start(format="kafka", checkpointLocation="topic-checkpoint", topic="out", **brokers)]
since = input()
for query in queries:
    query.processAllAvailable()
    query.stop()
results = [f"file {row.value}" for row in spark.read.text("files").collect()]
results += [f"since {row.value.decode()}" for row in spark.read.load(format="kafka", startingTimestamp=since, **source).collect()]
spark.stop()
print("\n".join(results))
