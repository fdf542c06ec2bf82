package admission

import (
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

func TestIngressdWritesEventsOnlyAsItself(t *testing.T) {
	for user, want := range map[string]string{"system:serviceaccount:wherry-ingress:ingressd": "ingressd", "admin": "kubelet"} {
		e := &corev1.Event{Source: corev1.EventSource{Component: "kubelet", Host: "n1"}, ReportingController: "kubelet"}
		r := &Request{Object: e}
		r.User.Name = user
		if err := restrictIngressd(r); err != nil || e.Source.Component != want {
			t.Errorf("%s: the source is %+v, and the error %v; want the component %s", user, e.Source, err, want)
		}
		if e.ReportingController != want {
			t.Errorf("%s: the reportingComponent is %s, want %s", user, e.ReportingController, want)
		}
	}
}

func TestIngressdDelaysNoDeletion(t *testing.T) {
	finalized := metav1.ObjectMeta{Finalizers: []string{"example.com/wait"}}
	owned := metav1.ObjectMeta{OwnerReferences: []metav1.OwnerReference{{Kind: "Pod", Name: "db-0", BlockOwnerDeletion: new(true)}}}
	foreground := &metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationForeground)}
	for _, tt := range []struct {
		name    string
		request *Request
		want    error
	}{
		{"an Event with a finalizer", &Request{Object: &corev1.Event{ObjectMeta: finalized}}, apierr.ErrForbidden},
		{"an Event with an owner", &Request{Object: &corev1.Event{ObjectMeta: owned}}, apierr.ErrForbidden},
		{"a Secret with a finalizer", &Request{Object: &corev1.Secret{ObjectMeta: finalized}}, apierr.ErrForbidden},
		{"a Secret with an owner", &Request{Object: &corev1.Secret{ObjectMeta: owned}}, apierr.ErrForbidden},
		{"a delete in the foreground", &Request{Old: &corev1.Secret{}, Options: foreground}, apierr.ErrForbidden},
		{"a plain Secret", &Request{Object: &corev1.Secret{}}, nil},
		{"a plain delete", &Request{Old: &corev1.Secret{ObjectMeta: owned}, Options: &metav1.DeleteOptions{}}, nil},
	} {
		tt.request.Kind = &api.Kind{}
		tt.request.User.Name = "system:serviceaccount:wherry-ingress:ingressd"
		if err := restrictIngressd(tt.request); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
		}
	}
}
