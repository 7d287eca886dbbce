<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>dev.holdfast</groupId>
    <artifactId>holdfast-parent</artifactId>
    <version>0.8.0</version>
  </parent>
  <artifactId>holdfast-client</artifactId>
  <description>The Java client of Holdfast</description>

  <properties>
    <!-- The Keycloak provider and the Kafka connector bundle this jar. -->
    <maven.compiler.release>${hosted.release}</maven.compiler.release>
  </properties>

  <dependencies>
    <dependency>
      <groupId>dev.holdfast</groupId>
      <artifactId>holdfast-protocol</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>com.google.protobuf</groupId>
      <artifactId>protobuf-java</artifactId>
    </dependency>
    <dependency>
      <groupId>io.grpc</groupId>
      <artifactId>grpc-util</artifactId>
    </dependency>
    <dependency>
      <groupId>io.grpc</groupId>
      <artifactId>grpc-netty-shaded</artifactId>
      <scope>runtime</scope>
    </dependency>
    <dependency>
      <!-- Only for an annotation that Jackson 2 and 3 read. Applications do not need it. -->
      <groupId>com.fasterxml.jackson.core</groupId>
      <artifactId>jackson-annotations</artifactId>
      <version>2.23</version>
      <scope>provided</scope>
    </dependency>
  </dependencies>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-dependency-plugin</artifactId>
        <executions>
          <execution>
            <phase>generate-sources</phase>
            <goals>
              <goal>copy</goal>
              <goal>build-classpath</goal>
            </goals>
            <configuration>
              <artifact>com.google.protobuf:protobuf-java:${protobuf.oldest}</artifact>
              <outputDirectory>${project.build.directory}/oldest</outputDirectory>
              <stripVersion>true</stripVersion>
              <overWriteReleases>true</overWriteReleases>
              <includeScope>compile</includeScope>
              <excludeArtifactIds>protobuf-java</excludeArtifactIds>
              <outputProperty>compile.classpath</outputProperty>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <plugin>
        <artifactId>maven-compiler-plugin</artifactId>
        <configuration>
          <!-- Applications get the newest protobuf by default, but may choose the oldest. -->
          <compilerArgs combine.children="append">
            <arg>-classpath</arg>
            <arg>${project.build.directory}/oldest/protobuf-java.jar${path.separator}${compile.classpath}</arg>
          </compilerArgs>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
