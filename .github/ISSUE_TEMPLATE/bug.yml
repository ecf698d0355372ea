name: Bug report
description: Report a wrong verdict, a crash, or a test that is not reproducible
body:
  - type: textarea
    id: command
    attributes:
      label: The command, with its seed
      description: "`gloomers` prints the seed first. In virtual time, passing it to `--seed` replays the test exactly."
      placeholder: gloomers test -w broadcast --bin ./my-node --virtual-time --seed 7
    validations:
      required: true
  - type: textarea
    id: expected
    attributes:
      label: What you expected, and what happened instead
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: "`gloomers --version`, operating system and CPU architecture"
      placeholder: gloomers 0.3.0, Debian 12, x86-64
    validations:
      required: true
  - type: textarea
    id: node
    attributes:
      label: The node
      description: Name its language and library. If you can, attach a minimal program or the zipped run from `store`.
