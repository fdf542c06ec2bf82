base: {apiVersion: batch/v1, kind: Job, metadata: {name: j, namespace: shop, uid: u}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}
bad:
- {set: {metadata: {name: J}}, want: "metadata.name: Invalid value"}
- {set: {spec: {parallelism: -1}}, want: "spec.parallelism: Invalid value", text: must be greater than or equal to 0}
- {set: {spec: {completions: -1}}, want: "spec.completions: Invalid value"}
- {set: {spec: {activeDeadlineSeconds: -1}}, want: "spec.activeDeadlineSeconds: Invalid value"}
- {set: {spec: {backoffLimit: -1}}, want: "spec.backoffLimit: Invalid value"}
- {set: {spec: {ttlSecondsAfterFinished: -1}}, want: "spec.ttlSecondsAfterFinished: Invalid value"}
- {set: {spec: {backoffLimitPerIndex: 1}}, want: "spec.backoffLimitPerIndex: Invalid value", text: requires indexed completion mode}
- {set: {spec: {maxFailedIndexes: 1}}, want: "spec.backoffLimitPerIndex: Required value; spec.maxFailedIndexes: Invalid value", text: when maxFailedIndexes is specified}
- {set: {spec: {completionMode: Sometimes}}, want: "spec.completionMode: Unsupported value"}
- {set: {spec: {completionMode: Indexed, parallelism: 1}}, want: "spec.completions: Required value", text: when completion mode is Indexed}
- {set: {spec: {completionMode: Indexed, completions: 1, parallelism: 100001}}, want: "spec.parallelism: Invalid value", text: must be less than or equal to 100000 when completion mode is Indexed}
- {set: {spec: {managedBy: me}}, want: "spec.managedBy: Invalid value"}
- {set: {spec: {template: {spec: {restartPolicy: Always}}}}, want: "spec.template.spec.restartPolicy: Required value", text: 'valid values: "OnFailure", "Never"'}
- {set: {spec: {template: {spec: {restartPolicy: null}}}}, want: "spec.template.spec.restartPolicy: Required value"}
- {set: {spec: {selector: {matchLabels: {a: b}}}}, want: "spec.template.metadata.labels: Invalid value; spec.selector: Invalid value", text: "`selector` not auto-generated"}
- {set: {spec: {manualSelector: true}}, want: "spec.selector: Required value; spec.template.metadata.labels: Invalid value"}
- {set: {spec: {template: {metadata: {labels: {controller-uid: mine}}}}}, want: "spec.template.metadata.labels[controller-uid]: Invalid value", text: must be 'u'}
- {set: {spec: {podReplacementPolicy: Never}}, want: "spec.podReplacementPolicy: Unsupported value", text: 'supported values: "Failed", "TerminatingOrFailed"'}
- {set: {spec: {podFailurePolicy: {rules: [{action: Cry, onExitCodes: {operator: In, values: [1]}}]}}}, want: "spec.podFailurePolicy.rules[0].action: Unsupported value"}
- {set: {spec: {podFailurePolicy: {rules: [{action: Ignore}]}}}, want: "spec.podFailurePolicy.rules[0]: Invalid value", text: specifying one of OnExitCodes and OnPodConditions is required}
- {set: {spec: {podFailurePolicy: {rules: [{action: Ignore, onExitCodes: {operator: In, values: [2, 1, 1]}}]}}}, want: "spec.podFailurePolicy.rules[0].onExitCodes.values[2]: Duplicate value; spec.podFailurePolicy.rules[0].onExitCodes.values: Invalid value", text: must be ordered}
- {set: {spec: {successPolicy: {rules: []}}}, want: "spec.successPolicy: Invalid value", text: requires indexed completion mode}
- {set: {spec: {completionMode: Indexed, completions: 3, successPolicy: {rules: [{succeededIndexes: 0-7}]}}}, want: "spec.successPolicy.rules[0].succeededIndexes: Invalid value", text: too large index}
- {status: true, set: {status: {active: -1}}, want: "status.active: Invalid value"}
- {status: true, set: {status: {completionTime: "2026-01-02T03:04:05Z"}}, want: "status.completionTime: Invalid value", text: cannot set completionTime when there is no Complete=True condition}
- {status: true, was: {spec: {completionMode: Indexed, completions: 9, backoffLimitPerIndex: 1}}, set: {status: {completedIndexes: "0,3-5", failedIndexes: "1-2,5"}}, want: "status.failedIndexes: Invalid value", text: must not contain an index of completedIndexes}
- {status: true, was: {spec: {completionMode: Indexed, completions: 9, backoffLimitPerIndex: 1}}, set: {status: {completedIndexes: "0,3-5", failedIndexes: "1-2,6"}}, want: ""}
- {status: true, was: {status: {startTime: "2026-01-02T03:00:00Z", conditions: [{type: Suspended, status: "True"}]}}, set: {status: {startTime: "2026-01-02T04:00:00Z", conditions: [{type: Suspended, status: "False"}]}}, want: ""}
---
base: {apiVersion: batch/v1, kind: Job, metadata: {name: j, namespace: shop, uid: u}, spec: {manualSelector: true, selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}
few: what may not change of a job
bad:
- {update: true, set: {spec: {completions: 5}}, want: "spec.completions: Invalid value", text: field is immutable}
- {update: true, set: {spec: {selector: {matchLabels: {c: d}}, template: {metadata: {labels: {c: d}}}}}, want: "spec.selector: Invalid value; spec.template: Invalid value", text: field is immutable}
- {update: true, set: {spec: {template: {spec: {containers: [{name: c, image: other}]}}}}, want: "spec.template: Invalid value", text: field is immutable}
- {update: true, set: {spec: {completionMode: Indexed}}, want: "spec.completionMode: Invalid value", text: field is immutable}
- {update: true, set: {spec: {managedBy: example.com/me}}, want: "spec.managedBy: Invalid value", text: field is immutable}
- {update: true, set: {spec: {podFailurePolicy: {rules: []}, podReplacementPolicy: Failed}}, want: "spec.podFailurePolicy: Invalid value", text: field is immutable}
- {update: true, was: {spec: {completionMode: Indexed, completions: 2, parallelism: 2}}, set: {spec: {completions: 3}}, want: "spec.completions: Invalid value", text: can only be modified in tandem with spec.parallelism}
- {update: true, was: {spec: {completionMode: Indexed, completions: 2}}, set: {spec: {backoffLimitPerIndex: 1, backoffLimit: 6}}, want: "spec.backoffLimitPerIndex: Invalid value", text: field is immutable}
- {update: true, was: {spec: {completionMode: Indexed, completions: 2}}, set: {spec: {successPolicy: {rules: [{succeededCount: 1}]}}}, want: "spec.successPolicy: Invalid value", text: field is immutable}
---
base: {apiVersion: batch/v1, kind: CronJob, metadata: {name: c, namespace: shop}, spec: {schedule: "@hourly", jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}}}
bad:
- {set: {metadata: {name: C}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {name: aaaaaaaaaabbbbbbbbbbccccccccccddddddddddeeeeeeeeeefff}}, want: "metadata.name: Invalid value", text: must be no more than 52 characters}
- {set: {spec: {schedule: ""}}, want: "spec.schedule: Required value"}
- {set: {spec: {schedule: "* * *"}}, want: "spec.schedule: Invalid value", text: "expected exactly 5 fields, found 3"}
- {set: {spec: {schedule: "61 * * * *"}}, want: "spec.schedule: Invalid value", text: above maximum}
- {set: {spec: {schedule: "TZ=UTC 0 * * * *"}}, want: "spec.schedule: Invalid value", text: "cannot use TZ or CRON_TZ in schedule, use timeZone field instead"}
- {set: {spec: {schedule: "TZ=0"}}, want: "spec.schedule: Invalid value; spec.schedule: Invalid value"}
- {set: {spec: {timeZone: ""}}, want: "spec.timeZone: Invalid value", text: timeZone must be nil or non-empty string}
- {set: {spec: {timeZone: Local}}, want: "spec.timeZone: Invalid value", text: timeZone must be an explicit time zone}
- {set: {spec: {timeZone: Mars/Base}}, want: "spec.timeZone: Invalid value", text: unknown time zone Mars/Base}
- {set: {spec: {timeZone: "../etc"}}, want: "spec.timeZone: Invalid value", text: unknown time zone ../etc}
- {set: {spec: {startingDeadlineSeconds: -1}}, want: "spec.startingDeadlineSeconds: Invalid value"}
- {set: {spec: {concurrencyPolicy: Race}}, want: "spec.concurrencyPolicy: Unsupported value", text: 'supported values: "Allow", "Forbid", "Replace"'}
- {set: {spec: {successfulJobsHistoryLimit: -1}}, want: "spec.successfulJobsHistoryLimit: Invalid value"}
- {set: {spec: {failedJobsHistoryLimit: -1}}, want: "spec.failedJobsHistoryLimit: Invalid value"}
- {set: {spec: {jobTemplate: {spec: {selector: {matchLabels: {a: b}}}}}}, want: "spec.jobTemplate.spec.selector: Invalid value", text: "`selector` will be auto-generated"}
- {set: {spec: {jobTemplate: {spec: {manualSelector: true}}}}, want: "spec.jobTemplate.spec.manualSelector: Unsupported value", text: 'supported values: "nil", "false"'}
- {set: {spec: {jobTemplate: {spec: {template: {spec: {restartPolicy: Always}}}}}}, want: "spec.jobTemplate.spec.template.spec.restartPolicy: Required value", text: 'valid values: "OnFailure", "Never"'}
- {set: {spec: {jobTemplate: {spec: {backoffLimit: -1}}}}, want: "spec.jobTemplate.spec.backoffLimit: Invalid value"}
- {update: true, set: {spec: {schedule: "TZ=UTC 0 * * * *"}}, want: "spec.schedule: Invalid value", text: cannot use TZ or CRON_TZ in schedule}
