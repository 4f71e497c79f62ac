name: Bug report
description: Report behaviour that differs from the documentation.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >-
        Report a vulnerability privately, as SECURITY.md describes. Remove tokens, keys and personal data from what you
        paste. If data may be lost or wrong, copy the data directory of every node before you repair anything.
  - type: textarea
    id: behaviour
    attributes:
      label: What happened
      description: What you did, what you expected, and what you saw. A short program that reproduces it helps most.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The packages and their version or commit, the version of Node.js, and the operating system.
    validations:
      required: true
  - type: textarea
    id: status
    attributes:
      label: Status of the cluster
      description: The output of `zlayer-consensus status --url HOST:PORT`, or of `groups status` for hosts of groups.
      render: text
  - type: textarea
    id: log
    attributes:
      label: Log
      description: The log of each node, from shortly before the problem began.
      render: text
  - type: input
    id: seed
    attributes:
      label: Seed
      description: If a test, the simulator or the fuzzer failed, its seed and the command that you ran.
