"""The servers and libraries of the checks. `downloads.py NAME…` calls these functions, so that a check can then run without a network."""
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import COMPAT_HOME

CACHE = COMPAT_HOME / "connectors"
HADOOP = [f"org.apache.hadoop:hadoop-client-{part}:3.5.0" for part in ("api", "runtime", "minicluster")]
#: Iceberg has no runtime for a later Spark.
SPARK = "4.1.4"


def cached(coordinates, download):
    """The directory appears only when it is complete."""
    folder = CACHE / coordinates.replace(":", "_")
    if not folder.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as work:
            download(Path(work))
            Path(work, "output").rename(folder)
    return folder


def artifact(coordinates):
    """Returns a directory with the JAR or the unpacked archive."""
    def download(work):
        subprocess.run(["mvn", "-q", "dependency:copy", f"-Dartifact={coordinates}", f"-DoutputDirectory={work}/output"], check=True, cwd=work)
        for archive in [*work.glob("output/*.zip"), *work.glob("output/*.tar.gz")]:
            shutil.unpack_archive(archive, archive.parent)
            archive.unlink()

    return cached(coordinates, download)


def with_dependencies(coordinates, *more):
    """Returns a plugin path with JARs and those that they need at run time."""
    def download(work):
        def dependency(group, name, version, classifier=""):
            return f"<groupId>{group}</groupId><artifactId>{name}</artifactId><version>{version}</version>" + f"<classifier>{classifier}</classifier>" * bool(classifier)

        dependencies = "".join(f"<dependency>{dependency(*one.split(':'))}</dependency>" for one in (coordinates, *more))
        project = f"<modelVersion>4.0.0</modelVersion>{dependency('a', 'a', 1)}<dependencies>{dependencies}</dependencies>"
        (work / "pom.xml").write_text(f"<project>{project}</project>")
        subprocess.run(["mvn", "-q", "dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={work}/output/plugin"], check=True, cwd=work)

    return cached(coordinates, download)


def class_path(*artifacts):
    return ":".join(f"{artifact(coordinates)}/*" for coordinates in artifacts)


def debezium_mysql():
    return artifact("io.debezium:debezium-connector-mysql:3.6.1.Final:tar.gz:plugin")


def debezium_postgres():
    return with_dependencies("io.debezium:debezium-connector-postgres:3.8.0.Final")


def iceberg_connector():
    modules = [f"org.apache.iceberg:iceberg-{name}:1.12.0" for name in ("kafka-connect", "parquet", "orc", "aws", "aws-bundle")]
    return with_dependencies(*modules, *HADOOP[:2])


def rest_catalog():
    """Iceberg's own REST server. Before 1.9 it takes only one id in each `remove-snapshots`."""
    modules = [f"org.apache.iceberg:iceberg-{name}" for name in ("open-api:1.8.1:test-fixtures", "core:1.8.1:tests", "core:1.8.1", "aws:1.8.1", "aws-bundle:1.8.1")]
    others = ["org.eclipse.jetty:jetty-servlet:11.0.24", "org.xerial:sqlite-jdbc:3.55.0.0", "org.assertj:assertj-core:3.27.3"]
    return with_dependencies(*modules, *others, *HADOOP[:2])


def mini_cluster():
    jaxb = ["javax.xml.bind:jaxb-api:2.3.1", "javax.activation:javax.activation-api:1.2.0"]
    return class_path(*HADOOP, "org.slf4j:slf4j-api:1.7.36", "commons-logging:commons-logging:1.2", "junit:junit:4.13.2", "org.mockito:mockito-core:2.28.2", *jaxb)


def opensearch():
    return artifact("org.opensearch.distribution.integ-test-zip:opensearch:3.6.0:zip") / "opensearch-3.6.0"


def spark_packages():
    """Spark runs with the newer Hadoop of the other checks, with which it is known to work on Java 25."""
    iceberg = [f"org.apache.iceberg:iceberg-{name}:1.12.0" for name in ("spark-runtime-4.1_2.13", "aws-bundle")]
    return class_path(f"org.apache.spark:spark-avro_2.13:{SPARK}", *iceberg, *HADOOP[:2])


def spark() -> None:
    """Installs PySpark in the virtual environment that runs this script."""
    spark_packages()
    subprocess.run([sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "install", f"pyspark=={SPARK}"], check=True)


if __name__ == "__main__":
    for name in sys.argv[1:]:
        globals()[name]()
