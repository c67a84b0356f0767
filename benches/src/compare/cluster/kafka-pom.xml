<?xml version="1.0" encoding="UTF-8"?>
<!-- The jars of a Kafka broker or of its tools. logd-bench sets kafka.artifact and kafka.version. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>logd</groupId>
  <artifactId>logd-bench-kafka</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>${kafka.artifact}</artifactId><version>${kafka.version}</version></dependency>
    <!-- Kafka does not declare its logging backend. -->
    <dependency><groupId>org.apache.logging.log4j</groupId><artifactId>log4j-core</artifactId><version>2.26.1</version></dependency>
    <dependency><groupId>org.apache.logging.log4j</groupId><artifactId>log4j-slf4j-impl</artifactId><version>2.26.1</version></dependency>
  </dependencies>
</project>
