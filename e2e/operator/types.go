package main

import (
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/conversion"
)

const group = "operator.example.com"

// Greeting is the resource of the operator, in the version v1, in which it is stored.
type Greeting struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              Spec   `json:"spec"`
	Status            Status `json:"status,omitempty"`
}

// Spec is what a Greeting says, and to whom.
type Spec struct {
	Words string `json:"words"`
	To    string `json:"to,omitempty"`
}

// Status names the ConfigMap that contains the text.
type Status struct {
	ConfigMap string `json:"configMap,omitempty"`
}

// Line is a Greeting in the version v1beta1: its text is "WORDS, TO".
type Line struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              struct {
		Text string `json:"text"`
	} `json:"spec"`
	Status Status `json:"status,omitempty"`
}

// List is a list of Greetings.
type List struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []Greeting `json:"items"`
}

func (g *Greeting) text() string { return g.Spec.Words + ", " + g.Spec.To }

// Hub implements conversion.Hub.
func (*Greeting) Hub() {}

// ConvertTo implements conversion.Convertible.
func (l *Line) ConvertTo(hub conversion.Hub) error {
	g := hub.(*Greeting)
	g.ObjectMeta = l.ObjectMeta
	g.Status = l.Status
	g.Spec.Words, g.Spec.To, _ = strings.Cut(l.Spec.Text, ", ")
	return nil
}

// ConvertFrom implements conversion.Convertible.
func (l *Line) ConvertFrom(hub conversion.Hub) error {
	g := hub.(*Greeting)
	l.ObjectMeta = g.ObjectMeta
	l.Status = g.Status
	l.Spec.Text = g.text()
	return nil
}

// DeepCopyObject implements runtime.Object.
func (g *Greeting) DeepCopyObject() runtime.Object {
	out := *g
	out.ObjectMeta = *g.ObjectMeta.DeepCopy()
	return &out
}

// DeepCopyObject implements runtime.Object.
func (l *Line) DeepCopyObject() runtime.Object {
	out := *l
	out.ObjectMeta = *l.ObjectMeta.DeepCopy()
	return &out
}

// DeepCopyObject implements runtime.Object.
func (l *List) DeepCopyObject() runtime.Object {
	out := *l
	out.ListMeta = *l.ListMeta.DeepCopy()
	out.Items = make([]Greeting, len(l.Items))
	for i := range l.Items {
		out.Items[i] = *l.Items[i].DeepCopyObject().(*Greeting)
	}
	return &out
}

func register(s *runtime.Scheme) {
	v1 := schema.GroupVersion{Group: group, Version: "v1"}
	v1beta1 := schema.GroupVersion{Group: group, Version: "v1beta1"}
	s.AddKnownTypeWithName(v1.WithKind("Greeting"), &Greeting{})
	s.AddKnownTypeWithName(v1.WithKind("GreetingList"), &List{})
	s.AddKnownTypeWithName(v1beta1.WithKind("Greeting"), &Line{})
	metav1.AddToGroupVersion(s, v1)
	metav1.AddToGroupVersion(s, v1beta1)
}
