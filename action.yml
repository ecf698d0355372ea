name: Test a Maelstrom node
description: Tests a node in any language as Maelstrom does, in virtual time, and says why it failed
author: gossip-gloomers
branding:
  icon: radio
  color: purple

inputs:
  bin:
    description: The node's executable, or the folder of the programs for `challenges`
    required: true
  tests:
    description: >-
      One test a line: a workload and options of `gloomers test`, or with seeds of `gloomers swarm`, such as `broadcast --node-count 5 --rate 10`, or
      `challenges`
    required: true
  arguments:
    description: Arguments for the node, on one or more lines, quoted as in a shell; nothing is expanded
    default: ""
  seeds:
    description: If not 0, this many seeds of `gloomers swarm` for each line instead of one test
    default: "0"
  shard:
    description: The part of the seeds that this job runs, such as 3/16; or merge, to summarize the reports of all parts
    default: 1/1
  real-time:
    description: Run in real time, as a node needs that uses sockets
    default: "false"
  version:
    description: The release of gloomers, such as v0.1.0; by default that of the action, which is built if it was not released
    default: ""
  artifact:
    description: The name of the artifact with reports, histories and logs; none if empty
    default: gloomers

runs:
  using: composite
  steps:
    - name: Install gloomers
      shell: bash
      env:
        ACTION: ${{ github.action_path }}
        VERSION: ${{ inputs.version }}
      run: bash "$ACTION/packaging/action-install.sh"
    - name: Test
      shell: bash
      env:
        ACTION: ${{ github.action_path }}
        GLOOMERS_BIN: ${{ inputs.bin }}
        GLOOMERS_TESTS: ${{ inputs.tests }}
        GLOOMERS_ARGUMENTS: ${{ inputs.arguments }}
        GLOOMERS_SEEDS: ${{ inputs.seeds }}
        GLOOMERS_SHARD: ${{ inputs.shard }}
        GLOOMERS_REAL_TIME: ${{ inputs.real-time }}
      run: PATH=$HOME/.local/bin:$PATH bash "$ACTION/packaging/action.sh"
    - name: Keep the reports
      if: always() && inputs.artifact != ''
      uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
      with:
        name: ${{ inputs.artifact }}
        path: |
          store
          !store/latest
          !store/latest/**
          !store/current
          !store/current/**
          !store/*/latest
          !store/*/latest/**
          gloomers-*.xml
          gloomers-*.json
        if-no-files-found: ignore
