name: Java
description: Puts Java 25 and Maven 3.10 on the path. It needs micromamba.

runs:
  using: composite
  steps:
    # conda-forge has only Maven 3.9, which downloads the newer one. Maven takes its JDK from JAVA_HOME, which runners set to an older one.
    - shell: bash
      env: {MAVEN_VERSION: 3.10.3}
      run: |
        prefix=$RUNNER_TEMP/java
        micromamba create -y -p "$prefix" -c conda-forge openjdk=25 maven
        export JAVA_HOME=$prefix/lib/jvm
        "$prefix/bin/mvn" --batch-mode --quiet dependency:copy "-DoutputDirectory=$prefix" \
          "-Dartifact=org.apache.maven:apache-maven:$MAVEN_VERSION:tar.gz:bin"
        tar -xzf "$prefix/apache-maven-$MAVEN_VERSION-bin.tar.gz" -C "$prefix"

        echo "JAVA_HOME=$JAVA_HOME" >>"$GITHUB_ENV"
        printf '%s\n' "$JAVA_HOME/bin" "$prefix/apache-maven-$MAVEN_VERSION/bin" >>"$GITHUB_PATH"
