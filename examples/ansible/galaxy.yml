namespace: wolfpack
name: cluster
version: 0.5.0
readme: README.md
authors: [Wolfpack developers]
description: Sets up a Wolfpack cluster, and keeps it as declared
license: [Apache-2.0, MIT]
