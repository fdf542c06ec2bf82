name: Bug report
description: Wherry does something wrong, or something other than its manual says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        Issues are public. Report a vulnerability privately, under **Security → Report a vulnerability**.
        Do not paste keys, tokens, kubeconfigs or the contents of Secrets.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can it be reproduced?
      description: The commands, and the smallest manifest that shows it.
  - type: textarea
    id: version
    attributes:
      label: Versions
      description: The output of `wherry version` and `uname -mr`, and the name of your distribution.
      render: text
    validations:
      required: true
  - type: textarea
    id: status
    attributes:
      label: wherry status
      description: The output of `sudo wherry status` on a member, or its error.
      render: text
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: wherry doctor
      description: The output of `sudo wherry doctor` on the affected machine.
      render: text
    validations:
      required: true
  - type: textarea
    id: report
    attributes:
      label: Logs
      description: >-
        Attach the archive that `sudo wherry report` writes. Look through it first: it has the names and addresses of your
        machines and workloads.
