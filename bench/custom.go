package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/testbed"
)

const (
	definitions      = 1000
	definitionGroups = 100
	definitionFields = 40
	jsonMedia        = "application/json"
)

// documents lists the discovery and OpenAPI documents, in the formats that kubectl asks for.
var documents = []struct{ name, path, accept string }{
	{"discovery", "/apis", jsonMedia + ";g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"},
	{"OpenAPI v3", "/openapi/v3", jsonMedia},
	{"OpenAPI v2", "/openapi/v2", "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"},
}

// custom measures what CustomResourceDefinitions and their objects cost.
func (b *bench) custom(ctx context.Context) (err error) {
	t := &table{
		title: "Custom resources",
		about: fmt.Sprintf("One member. %d definitions of %.1f KiB in %d groups, each with %d fields and five CEL rules. "+
			"Memory is controld's PSS after %s without requests. "+
			"The times of documents include their download. Creates: %d clients, JSON of the same length, %s each.",
			definitions, float64(len(definition(0)))/1024, definitionGroups, definitionFields, settle, apiClients, b.cell),
		head: []string{"", "measured", "goal"},
	}
	bin, err := copyPrograms(b.bin, b.dir)
	if err != nil {
		return err
	}
	d, err := b.newBedWith(ctx, testbed.Options{Bin: bin, Members: 1, Nodes: 1})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.close(ctx)) }()
	idle, err := d.settledMemory(ctx)
	if err != nil {
		return err
	}
	t.add("memory without definitions", mebi(idle))
	if err := d.define(ctx, 0, definitions); err != nil {
		return err
	}
	if err := d.documentRows(ctx, t); err != nil {
		return err
	}
	full, err := d.settledMemory(ctx)
	if err != nil {
		return err
	}
	t.add("more memory with the definitions and their documents", mebi(full-idle), goal(full-idle <= 100<<20, "≤ 100 MiB"))
	if err := b.createRows(ctx, d, t); err != nil {
		return err
	}
	b.out.show(t)
	return nil
}

// settledMemory returns controld's memory after it has been left alone.
func (d *bed) settledMemory(ctx context.Context) (int64, error) {
	if err := pause(ctx, settle); err != nil {
		return 0, err
	}
	r, err := d.resident(ctx)
	return r.controld, err
}

// definition returns the definition with a number.
func definition(i int) []byte {
	fields := []string{`"min":{"type":"integer","default":1},"max":{"type":"integer"},"v":{"type":"string","maxLength":999}`}
	for n := 3; n < definitionFields; n++ {
		fields = append(fields,
			fmt.Sprintf(`"f%d":{"type":"string","description":"Field %[1]d of kind %d has a description of one line, as is usual."}`, n, i))
	}
	return fmt.Appendf(nil, `{"metadata":{"name":"k%[1]ds.g%[2]d.test"},"spec":{"group":"g%[2]d.test","scope":"Namespaced",
		"names":{"plural":"k%[1]ds","kind":"K%[1]d"},"versions":[{"name":"v1","served":true,"storage":true,"subresources":{"status":{}},
		"schema":{"openAPIV3Schema":{"type":"object","properties":{"spec":{"type":"object","properties":{%[3]s},"x-kubernetes-validations":[
		{"rule":"self.min <= self.max"},{"rule":"self.max - self.min < 100"},{"rule":"self.v.startsWith('0')"},
		{"rule":"self.v.matches('^[0-9]+$')"},{"rule":"!has(self.f3) || has(self.f4)"}]}}}}}]}}`,
		i, i%definitionGroups, strings.Join(fields, ","))
}

func objectsPath(i int) string {
	return fmt.Sprintf("/apis/g%d.test/v1/namespaces/default/k%ds", i%definitionGroups, i)
}

// define creates a range of definitions and waits until they are served.
func (d *bed) define(ctx context.Context, from, to int) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for i := from; i < to; i++ {
		post := d.kube.RESTClient().Post().AbsPath("/apis/apiextensions.k8s.io/v1/customresourcedefinitions")
		if _, err := post.SetHeader("Content-Type", jsonMedia).Body(definition(i)).DoRaw(ctx); err != nil {
			return fmt.Errorf("create definition %d: %w", i, err)
		}
	}
	for i := from; i < to; {
		if _, err := d.download(ctx, objectsPath(i), jsonMedia); err == nil {
			i++
		} else if pause(ctx, 5*time.Millisecond) != nil {
			return fmt.Errorf("definition %d is not served: %w", i, err)
		}
	}
	return nil
}

// download returns how long it takes to read a path.
func (d *bed) download(ctx context.Context, path, accept string) (time.Duration, error) {
	begun := time.Now()
	body, err := d.kube.RESTClient().Get().AbsPath(path).SetHeader("Accept", accept).Stream(ctx)
	if err != nil {
		return 0, err
	}
	defer body.Close()
	_, err = io.Copy(io.Discard, body)
	return time.Since(begun), err
}

// documentRows measures the documents, first and after each of five more definitions, while another client reads.
func (d *bed) documentRows(ctx context.Context, t *table) error {
	took := make([]samples, len(documents))
	gets, err := d.getsDuring(ctx, func() error {
		for n := definitions; n <= definitions+5; n++ {
			if err := d.define(ctx, n, n+1); err != nil {
				return err
			}
			for i, doc := range documents {
				one, err := d.download(ctx, doc.path, doc.accept)
				if err != nil {
					return fmt.Errorf("%s: %w", doc.name, err)
				}
				took[i] = append(took[i], one)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i, doc := range documents {
		rebuilt := took[i][1:]
		t.add(doc.name+" after one more definition, slowest of 5", rebuilt.max(), goal(rebuilt.at(100) <= time.Second, "≤ 1 s"))
		t.add("— the first time, for all definitions", millis(took[i][0]))
	}
	t.add("get of a namespace meanwhile", "p50 "+gets.p50()+", p99 "+gets.p99(), goal(gets.at(99) <= 50*time.Millisecond, "p99 ≤ 50 ms"))
	return nil
}

// getsDuring measures short requests while f runs.
func (d *bed) getsDuring(ctx context.Context, f func() error) (took samples, err error) {
	done := make(chan error, 1)
	go func() { done <- f() }()
	for {
		select {
		case err := <-done:
			return took, err
		case <-time.After(10 * time.Millisecond):
		}
		one, err := d.download(ctx, "/api/v1/namespaces/default", jsonMedia)
		if err != nil {
			return nil, errors.Join(err, <-done)
		}
		took = append(took, one)
	}
}

// createRows compares the rates at which ConfigMaps and custom resources are created.
func (b *bench) createRows(ctx context.Context, d *bed, t *table) (err error) {
	clients, err := d.kubeClients(ctx, apiClients/10)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, clients.close()) }()
	create := func(path, content string) (cell, error) {
		return load(ctx, apiClients, b.cell, func(ctx context.Context, client, n int) error {
			body := fmt.Appendf(nil, `{"metadata":{"name":"o%d-%d"},%s,"v":"%0256d"}}`, client, n, content, 0)
			_, err := clients.plain[client%len(clients.plain)].do(ctx, "POST", path, body, jsonMedia)
			return err
		})
	}
	maps, err := create("/api/v1/namespaces/default/configmaps", `"data":{"min":"1","max":"2"`)
	if err != nil {
		return err
	}
	objects, err := create(objectsPath(0), `"spec":{"min":100,"max":101`)
	if err != nil {
		return err
	}
	t.add("create a ConfigMap", maps.text())
	t.add("create a custom resource", objects.text())
	t.add("— ratio of the rates", fmt.Sprintf("%.2f", objects.rate/maps.rate), goal(objects.rate >= maps.rate/2, "≥ 0.5"))
	return nil
}
