package deploy

import (
	"testing"
	"time"
)

func TestPortsThatTheNodeWouldNotServeAreRefused(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.put(`{apiVersion: v1, kind: Node, metadata: {name: n1, annotations: {wherry.dev/ports-in-use: "22/TCP,53/UDP"}},
		status: {conditions: [{type: Ready, status: "True"}], addresses: [{type: InternalIP, address: 192.0.2.1}]}}`)
	w.put(`{apiVersion: v1, kind: Service, metadata: {name: ingressd, namespace: wherry-ingress},
		spec: {ports: [{port: 80, nodePort: 30080}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}`)
	w.put(`{apiVersion: v1, kind: Service, metadata: {name: lb, namespace: other},
		spec: {ports: [{port: 81, nodePort: 30081}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.9}]}}}`)
	o := UpOptions{Node: "n1"}
	w.refused(w.tryUp(`services: {a: {image: app, ports: ["22:22", "80:80", "30081:1"]}}`, o),
		"22 of node n1 is already allocated to a program", "80 of node n1 is already allocated to the cluster's ingress",
		"30081 of node n1 is already allocated to Service other/lb")
	const file = `services: {a: {image: app, ports: ["53:53", "127.0.0.1:80:80", "81:81"]}}`
	w.up(file, o)
	_, err := w.project().Run(t.Context(), w.load(file), RunOptions{Service: "a", ServicePorts: true})
	w.refused(err, "allocated to service a of project shop")
}

func TestPortOfAProgramThatHasJustEnded(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.put(nodeManifest("n1", "wherry.dev/ports-in-use: 80/TCP"))
	w.PortWait = time.Hour
	pl, err := w.project().newPlan(t.Context(), w.load(`services: {a: {image: app, ports: ["80:80"]}}`), UpOptions{})
	w.must(err)
	w.put(nodeManifest("n1", ""))
	w.must(pl.complete(t.Context()))

	// The node also reports the port of the pod that is to be replaced.
	w.must(pl.rollout.carryOut(t.Context()))
	w.put(nodeManifest("n1", "wherry.dev/ports-in-use: 80/TCP"))
	w.PortWait = 0
	w.up(`services: {a: {image: app, ports: ["80:8080"]}}`, UpOptions{})
}
