base: {apiVersion: events.k8s.io/v1, kind: Event, metadata: {name: e, namespace: shop}, eventTime: "2026-01-02T03:00:00.000000Z", reportingController: example.com/c, reportingInstance: c-0, action: Paint, reason: Painted, regarding: {kind: Pod, namespace: shop, name: web}, note: blue, type: Normal}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {eventTime: null}, want: "eventTime: Required value"}
- {set: {type: Odd}, want: "type: Invalid value", text: "has invalid value: Odd"}
- {set: {deprecatedFirstTimestamp: "2026-01-02T03:00:00Z"}, want: "firstTimestamp: Invalid value", text: needs to be unset}
- {set: {deprecatedLastTimestamp: "2026-01-02T03:00:00Z"}, want: "lastTimestamp: Invalid value", text: needs to be unset}
- {set: {deprecatedCount: 2}, want: "count: Invalid value", text: needs to be unset}
- {set: {deprecatedSource: {component: c}}, want: "source: Invalid value", text: needs to be unset}
- {set: {series: {count: 1, lastObservedTime: null}}, want: "series.count: Invalid value; series.lastObservedTime: Required value"}
- {set: {regarding: {namespace: other}}, want: ""}
- {set: {reportingController: ""}, want: "reportingController: Invalid value; reportingController: Invalid value"}
- {set: {action: ""}, want: "action: Required value"}
- {update: true, set: {note: red}, want: "message: Invalid value", text: field is immutable}
- {update: true, set: {reason: Other}, want: "reason: Invalid value", text: field is immutable}
