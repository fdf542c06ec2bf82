apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: web.17c0a1, namespace: shop, creationTimestamp: "2026-01-02T02:00:00Z"}
eventTime: "2026-01-02T03:00:00.000000Z"
reportingController: example.com/painter
reportingInstance: painter-0
action: Paint
reason: Painted
regarding: {kind: Pod, namespace: shop, name: web, apiVersion: v1}
note: All is blue.
type: Normal
