"""Short-lived JVMs with Kafka's jars. Loading and verifying classes is most of their time, so they share an archive of them."""

import pathlib
import subprocess
import zipfile

from harness.driver import build_once, key_of
from harness.report import DEADLINE

# Short-lived or mostly idle, so the optimizing compiler costs more than it saves. The JVM would log to standard output.
JVM_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xlog:disable"]
# Kafka's codecs load native libraries and use sun.misc.Unsafe. The JVM would warn of both on standard error.
JAVA = ["java", *JVM_OPTIONS, "--enable-native-access=ALL-UNNAMED", "--sun-misc-unsafe-memory-access=allow"]
ARCHIVED_JARS = ["kafka-clients-*.jar", "jackson-core-*.jar", "jackson-databind-*.jar"]


def write_archive(jars: pathlib.Path, archive: pathlib.Path) -> None:
    """Archives the client library, and whatever a tool loads to print its usage."""
    java, names = [*JAVA, "-cp", f"{jars}/*"], archive.with_suffix(".txt")
    subprocess.run([*java, f"-XX:DumpLoadedClassList={names}", "org.apache.kafka.tools.ConfigCommand"], capture_output=True, timeout=5 * DEADLINE, check=False)
    with names.open("a") as listed:
        for jar in (jar for pattern in ARCHIVED_JARS for jar in jars.glob(pattern)):
            with zipfile.ZipFile(jar) as files:
                listed.writelines(name.removesuffix(".class") + "\n" for name in files.namelist() if name.endswith(".class") and "/shaded/" not in name)
    dump = ["-Xshare:dump", f"-XX:SharedClassListFile={names}", f"-XX:SharedArchiveFile={archive}"]
    subprocess.run([*java, *dump], stdout=subprocess.DEVNULL, timeout=5 * DEADLINE, check=True)


def java(tools: str | pathlib.Path, classes: str | pathlib.Path | None = None) -> list[str]:
    """The command up to the main class. `tools` is the directory of .ci/install, and `classes` one with more classes."""
    jars, archive = pathlib.Path(tools, "java"), pathlib.Path(tools, "classes.jsa")
    build_once(archive, lambda: write_archive(jars, archive))
    # The archive is used only if the class path begins with its own.
    return [*JAVA, "-Xmx256m", f"-XX:SharedArchiveFile={archive}", "-cp", f"{jars}/*:{classes}" if classes else f"{jars}/*"]


def compiled(tools: str | pathlib.Path, source: pathlib.Path, release: int = 25) -> pathlib.Path:
    """The directory with the classes of one source file, for that release of Java."""
    classes = pathlib.Path(tools, f"{source.stem}-{release}-{key_of([source])}")
    javac = ["javac", "-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", f"--release={release}", "-d", str(classes), "-cp", f"{tools}/java/*", str(source)]
    build_once(classes, lambda: subprocess.run(javac, timeout=5 * DEADLINE, check=True))
    return classes
