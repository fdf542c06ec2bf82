package admission

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestIngressdWritesEventsOnlyAsItself(t *testing.T) {
	for user, want := range map[string]string{"system:serviceaccount:wherry-ingress:ingressd": "ingressd", "admin": "kubelet"} {
		e := &corev1.Event{Source: corev1.EventSource{Component: "kubelet", Host: "n1"}}
		r := &Request{Object: e}
		r.User.Name = user
		if err := restrictIngressd(r); err != nil || e.Source.Component != want {
			t.Errorf("%s: the source is %+v, and the error %v; want the component %s", user, e.Source, err, want)
		}
	}
}
