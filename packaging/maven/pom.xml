<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.quorate</groupId>
  <artifactId>quorate-server</artifactId>
  <version>@VERSION@</version>
  <name>Quorate server</name>
  <description>
    The quorate binary, for tests. The jar with the classifier linux-x86_64 or linux-aarch64 holds it as the resource
    /io/quorate/server/CLASSIFIER/quorate.
  </description>
  <licenses>
    <license>
      <name>Apache-2.0</name>
      <url>https://www.apache.org/licenses/LICENSE-2.0</url>
    </license>
  </licenses>
</project>
