package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/paired"
)

// gatewayJSON has no address, so the Gateway gets port 80 of the node, as Ingresses do.
const gatewayJSON = `{"apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": {"name": "bench"},
	"spec": {"gatewayClassName": "wherry", "listeners": [{"name": "http", "protocol": "HTTP", "port": 80}]}}`

// routeJSON takes the name, the host and the Service.
const routeJSON = `{"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute", "metadata": {"name": %q},
	"spec": {"parentRefs": [{"name": "bench"}], "hostnames": [%q], "rules": [{"backendRefs": [{"name": %q, "port": 80}]}]}}`

// measureRoutes compares a second cluster, which has HTTPRoutes in place of Ingresses, with the proxies of the first.
func (r *ingressRun) measureRoutes(ctx context.Context, ingresses *ingressBed) (err error) {
	d := &ingressBed{routes: true}
	if d.bed, err = r.newBed(ctx, 1, 1, r.bin); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.close(ctx)) }()
	if err := d.start(ctx, r.bench); err != nil {
		return err
	}
	type row struct {
		name  string
		proxy *proxy
		least float64
	}
	rows := []row{{"ingressd, HTTPRoutes", d.proxies[0], 0}, {"ingressd, Ingresses", ingresses.proxies[0], 0.95}}
	if r.traefik != "" {
		rows = append(rows, row{"traefik", ingresses.proxies[len(ingresses.proxies)-1], 1.5})
	}
	var proxies []*proxy
	for _, row := range rows {
		proxies = append(proxies, row.proxy)
	}
	rates, costs, err := r.load(ctx, proxies, smallResponse)
	if err != nil {
		return err
	}
	for i, row := range rows {
		ratio := paired.Divide(rates[0], rates[i])
		verdict := ""
		if i > 0 {
			verdict = goal(ratio.Middle >= row.least, fmt.Sprint("≥ ", row.least))
		}
		r.routes.add(row.name, perSecond(median(rates[i])), fmt.Sprintf("%.0f µs", median(costs[i])/1e3), ratio.String(), verdict)
	}
	return r.measureChanges(ctx, d, fmt.Sprint(ingressHosts, " HTTPRoutes"))
}

// createGateway installs the definitions and creates the Gateway.
func (d *ingressBed) createGateway(ctx context.Context) error {
	for _, argv := range [][]string{
		{"wherry", "ingress", "install-gateway-api"},
		{"wherry", "wait", "--timeout=2m", "--for=condition=Established", "customresourcedefinitions", "--all"},
	} {
		if _, err := d.Exec(ctx, testbed.Client, argv...); err != nil {
			return err
		}
	}
	return d.create(ctx, "gateways", []byte(gatewayJSON))
}

func (d *ingressBed) createRoute(ctx context.Context, name, host, service string) error {
	return d.create(ctx, "httproutes", fmt.Appendf(nil, routeJSON, name, host, service))
}

// create creates an object of the Gateway API.
func (d *ingressBed) create(ctx context.Context, resource string, object []byte) error {
	return d.kube.CoreV1().RESTClient().Post().AbsPath("/apis/gateway.networking.k8s.io/v1/namespaces", podNamespace, resource).
		SetHeader("Content-Type", "application/json").SetHeader("Accept", "application/json").Body(object).Do(ctx).Error()
}

// addRoute creates an HTTPRoute for a new host, and returns how long it took until the backend answered.
func (d *ingressBed) addRoute(ctx context.Context, host string) (time.Duration, error) {
	begun := time.Now()
	if err := d.createRoute(ctx, host, host, "s0"); err != nil {
		return 0, err
	}
	err := d.awaitResponse(ctx, "http", host, 80, 2*time.Millisecond)
	return time.Since(begun), err
}
