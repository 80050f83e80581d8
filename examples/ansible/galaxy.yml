namespace: wolfpack
name: cluster
version: 0.2.0
readme: README.md
authors: [Wolfpack developers]
description: Keeps the groups and resources of a Wolfpack cluster as declared
license_file: LICENSE-MIT
repository: https://example.org/wolfpack
