"""Compiles proto-api/ and client-api/ against the libraries of `cargo test --workspace`, into the directory in the argument.

Cargo would build every dependency again for them, because they enable fewer features than the workspace.
"""

import json
import pathlib
import subprocess
import sys
import tomllib

HERE = pathlib.Path(__file__).resolve().parent


def workspace_libraries() -> dict[str, pathlib.Path]:
    build = [f"{HERE}/../minimal-path", "cargo", "test", "-q", "--locked", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]
    messages = map(json.loads, subprocess.check_output(build, cwd=HERE).splitlines())
    artifacts = [message for message in messages if message["reason"] == "compiler-artifact"]
    # Build scripts may have their own copy of a library, with fewer features.
    artifacts.sort(key=lambda artifact: len(artifact["features"]))
    return {artifact["target"]["name"]: pathlib.Path(file) for artifact in artifacts for file in artifact["filenames"] if file.endswith(".rlib")}


def compile_crate(name: str, root: str, libraries: dict[str, pathlib.Path], *flags: str) -> None:
    manifest = tomllib.loads((HERE / name / "Cargo.toml").read_text())
    command = ["rustc", f"{HERE}/{name}/src/{root}", "--crate-name", name.replace("-", "_"), "--edition", manifest["package"]["edition"]]
    command += [f'--cfg=feature="{feature}"' for feature in manifest["features"].get("default", [])]
    command += [f"-Ldependency={directory}" for directory in {library.parent for library in libraries.values()}]
    for dependency in manifest["dependencies"]:
        crate = dependency.replace("-", "_")
        command.append(f"--extern={crate}={libraries[crate]}")
    if subprocess.run([*command, *flags], check=False).returncode:
        sys.exit(f"FAIL a program that compiled with a release no longer does ({name}/)")
    print(f"ok   {name} compiles with the workspace's libraries")


def main() -> None:
    output, libraries = sys.argv[1], workspace_libraries()
    compile_crate("proto-api", "lib.rs", libraries, "--crate-type=lib", "--emit=metadata", "--out-dir", output)
    compile_crate("client-api", "main.rs", libraries, "-o", f"{output}/client-api")


if __name__ == "__main__":
    main()
