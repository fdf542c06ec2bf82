package translate

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func replicatedOptions() Options {
	f := withImage()
	f.Node = "n1"
	f.Local = true
	f.Replicated = true
	return f
}

func TestReplicatedFindings(t *testing.T) {
	for _, c := range []struct{ keys, refusals, warnings string }{
		{"volumes: ['/srv/data:/data']", "a.volumes", ""},
		{"volumes: ['/srv/data:/data:ro']", "a.volumes", ""},
		{"volumes: ['bound:/data']", "a.volumes", ""},
		{"volumes: ['/etc/localtime:/etc/localtime']", "a.volumes", ""},
		{"volumes: ['/etc/localtime:/etc/localtime:ro']", "", ""},
		{"ports: ['192.0.2.1:80:80']", "a.ports", ""},
		{"ports: ['127.0.0.1:80:80']", "", "a.ports"},
		{"ports: ['80:80'], scale: 2", "", ""},
		{"network_mode: host", "", "a.network_mode"},
		{"devices: [/dev/dri]", "", "a.devices"},
		{"extra_hosts: ['h:host-gateway']", "", ""},
	} {
		r := Project(load(t, fmt.Sprintf(`
services: {a: {image: i, %s}}
volumes: {bound: {driver_opts: {o: bind, device: /srv}}}`, c.keys)), replicatedOptions())
		if keysOf(r.Refusals) != c.refusals || keysOf(r.Warnings) != c.warnings {
			t.Errorf("{%s}: got the refusals %q and the warnings %q, want %q and %q",
				c.keys, r.Refusals, r.Warnings, c.refusals, c.warnings)
		}
	}
}

func TestReplicatedLeavesNoDataOnTheNode(t *testing.T) {
	p := load(t, "services: {a: {image: i, volumes: ['./data:/data']}}", "data/file", "text")
	opts := replicatedOptions()
	if r := Project(p, opts); len(r.Claims) != 1 || r.Claims[0].From == "" {
		t.Errorf("a new directory gives the claims %+v, want a claim that is filled from the directory", r.Claims)
	}
	opts.Replicated = false
	opts.Choices = Project(p, opts).Choices
	opts.Replicated = true
	if r := Project(p, opts); keysOf(r.Refusals) != "a.volumes" || len(r.Claims) > 0 {
		t.Errorf("a directory that is in use gives the refusals %q and the claims %+v, want a refusal", r.Refusals, r.Claims)
	}
}

func TestReplicatedObjects(t *testing.T) {
	p := load(t, `
services:
  db: {image: i, volumes: ['data:/data'], ports: ['127.0.0.1:5432:5432']}
  web: {image: i, ports: ['8080:80', '53:53/udp', '53:53']}
volumes: {data: {}}`)
	r := Project(p, replicatedOptions())
	if warnings := create(t, r); len(warnings) > 0 {
		t.Errorf("the API warns: %q", warnings)
	}
	if class := claims.ClassOf(r.Claims[0].Object); class != claims.ReplicatedClass {
		t.Errorf("the claim has the class %s", class)
	}
	var got []string
	for _, w := range r.Workloads {
		pod := template(w)
		got = append(got, fmt.Sprintf("%s selects %v, prefers %s, has %d host ports and %d tolerations, fills %q, replaces %s pods",
			w.Name, pod.Spec.NodeSelector, PreferredNode(&pod.Spec), len(pod.Spec.Containers[0].Ports), len(pod.Spec.Tolerations),
			pod.Annotations[podspec.CopyImageFiles], *w.Object.(*batchv1.Job).Spec.PodReplacementPolicy))
		for _, o := range w.Support {
			s, ok := o.(*corev1.Service)
			if !ok || s.Spec.Type != corev1.ServiceTypeLoadBalancer {
				continue
			}
			for _, port := range s.Spec.Ports {
				got = append(got, fmt.Sprintf("%s has %d/%s for %d", s.Name, port.Port, port.Protocol, port.TargetPort.IntVal))
			}
		}
	}
	want := []string{
		`db selects map[kubernetes.io/arch:amd64], prefers n1, has 1 host ports and 0 tolerations, fills "data", replaces Failed pods`,
		`web selects map[kubernetes.io/arch:amd64], prefers n1, has 0 host ports and 1 tolerations, fills "", replaces TerminatingOrFailed pods`,
		"web-published has 8080/TCP for 80",
		"web-published has 53/UDP for 53",
		"web-published has 53/TCP for 53",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("objects (-want +got):\n%s", diff)
	}

	opts := replicatedOptions()
	opts.AddressPool = true
	opts.Claims = []corev1.PersistentVolumeClaim{*r.Claims[0].Object}
	second := Project(p, opts)
	create(t, second)
	if diff := cmp.Diff(template(r.Workloads[0]), template(second.Workloads[0])); diff != "" {
		t.Errorf("an existing claim changes the template (-first +second):\n%s", diff)
	}
}
