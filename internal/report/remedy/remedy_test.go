package remedy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestValuesRefuseFreeText(t *testing.T) {
	tests := []struct {
		placeholder string
		value       func(string) Value
		valid       []string
	}{
		{"RESOURCE", Resource, []string{"pvc", "deployments.apps"}},
		{"NAMESPACE", Namespace, []string{"kube-system"}},
		{"NAME", Name, []string{"web-1", "system:node", "v1."}},
		{"MACHINE", Machine, []string{"n1.example.com"}},
		{"KEY", Key, []string{"example.com/gpu", ".env", "A_B"}},
		{"WORD", Word, []string{"", "proceed:3"}},
		{"HOST", Host, []string{"localhost", "r.example.com:5000", "10.0.0.1", "[::1]", "[2001:db8::1]:443"}},
	}
	hostile := []string{"-a", strings.Repeat("a", 400), "[fe80::1%$(a)]:80"}
	for _, r := range " \t\n\r\x00\x1b$`'\"\\;&|<>(){}[]*?!#~=,@%ä\u202e" {
		hostile = append(hostile, "a"+string(r)+"b")
	}
	for _, tt := range tests {
		for _, text := range tt.valid {
			if v := tt.value(text); v.invalid || v.String() != text {
				t.Errorf("%q as a %s is %+v, want it unchanged", text, tt.placeholder, v)
			}
		}
		for _, text := range hostile {
			r := Local("a").Then(Local("b x=%s", Format("%s", tt.value(text))))
			if want := "a && b x=" + tt.placeholder; r.Valid() || r.String() != want {
				t.Errorf("with %q, the remedy is %q (valid: %v), want the invalid %q", text, r, r.Valid(), want)
			}
		}
	}
	if On("-oProxyCommand=a", "df").Valid() || Local("a %s", Quantity(new(resource.MustParse("-1")))).Valid() {
		t.Error("a machine or a quantity can be an option")
	}
}

func TestPartsHaveTypes(t *testing.T) {
	r := Wherry("shop", `patch pvc/%s -p {"a":"%s","b":"VALUE"} -sSI OpenID`, Name("DATA"), Quantity(new(resource.MustParse("2Gi"))))

	var got []string
	for _, argument := range r.Proto().GetSteps()[0].GetArgs() {
		var parts []string
		for _, p := range argument.GetParts() {
			parts = append(parts, strings.TrimPrefix(fmt.Sprint(p.GetType(), " ", p.GetText()), "TYPE_"))
		}
		got = append(got, strings.Join(parts, " + "))
	}

	want := []string{
		"LITERAL -n", "NAMESPACE shop", "LITERAL patch", "LITERAL pvc/ + NAME DATA", "LITERAL -p",
		`LITERAL {"a":" + QUANTITY 2Gi + LITERAL ","b":" + PLACEHOLDER VALUE + LITERAL "}`, "LITERAL -sSI", "LITERAL OpenID",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the arguments of %s (-want +got):\n%s", r, diff)
	}
}
