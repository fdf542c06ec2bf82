package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
)

// loggedSecrets accepts and logs all writes.
type loggedSecrets struct {
	typedcorev1.SecretInterface
	writes []string
}

func (l *loggedSecrets) Create(
	_ context.Context, s *corev1.Secret, _ metav1.CreateOptions,
) (*corev1.Secret, error) {
	l.writes = append(l.writes, "create "+s.Labels[report.ReceiverLabel]+" "+s.StringData[report.URLKey])
	return &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: s.GenerateName + "x"}}, nil
}

func (l *loggedSecrets) Delete(_ context.Context, name string, _ metav1.DeleteOptions) error {
	l.writes = append(l.writes, "delete "+name)
	return nil
}

func TestAlertReceivers(t *testing.T) {
	const known = "https://ntfy.example/topic"
	existing := corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "r", Labels: map[string]string{report.ReceiverLabel: report.Ntfy}},
		Data:       map[string][]byte{report.URLKey: []byte(known)},
	}
	type result struct {
		Output string
		Writes []string
		Failed bool
	}
	ctx := t.Context()
	tests := []struct {
		name    string
		command func(alertReceivers) error
		want    result
	}{
		{
			name:    "add from standard input",
			command: func(r alertReceivers) error { return r.add(ctx, "", "-") },
			want: result{
				Output: "receiver alerts-webhook-x added; try it with `wherry alerts test`\n",
				Writes: []string{"create webhook https://stdin.example"},
			},
		},
		{
			name:    "add twice",
			command: func(r alertReceivers) error { return r.add(ctx, "", known) },
			want:    result{Output: "receiver r unchanged\n"},
		},
		{
			name:    "add an invalid URL",
			command: func(r alertReceivers) error { return r.add(ctx, "", "topic") },
			want:    result{Failed: true},
		},
		{
			name:    "list without the secret path",
			command: alertReceivers.list,
			want:    result{Output: "NAME   TYPE   HOST\nr      ntfy   ntfy.example\n"},
		},
		{
			name:    "remove",
			command: func(r alertReceivers) error { return r.remove(ctx, "r") },
			want:    result{Output: "receiver r removed\n", Writes: []string{"delete r"}},
		},
		{
			name:    "remove a Secret that is no receiver",
			command: func(r alertReceivers) error { return r.remove(ctx, "other") },
			want:    result{Failed: true},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			streams, in, out, _ := genericiooptions.NewTestIOStreams()
			in.WriteString("https://stdin.example\n")
			secrets := &loggedSecrets{}
			r := alertReceivers{IOStreams: streams, secrets: secrets, existing: []corev1.Secret{existing}}

			err := tt.command(r)

			if diff := cmp.Diff(tt.want, result{out.String(), secrets.writes, err != nil}); diff != "" {
				t.Errorf("error %v (-want +got):\n%s", err, diff)
			}
		})
	}
}

func TestShowAlertResults(t *testing.T) {
	tests := []struct {
		name       string
		results    []*wherryv1.AlertResult
		want       string
		wantFailed bool
	}{
		{"no receivers", nil, "", true},
		{"all sent", []*wherryv1.AlertResult{{Receiver: "a"}, {Receiver: "b"}}, "a: sent\nb: sent\n", false},
		{"the first fails", []*wherryv1.AlertResult{{Receiver: "a", Error: "refused"}, {Receiver: "b"}}, "a: refused\nb: sent\n", true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var out strings.Builder
			err := showAlertResults(&out, tt.results)
			if out.String() != tt.want || (err != nil) != tt.wantFailed {
				t.Errorf("%v: printed %q, %v, want %q, failure: %v",
					tt.results, &out, err, tt.want, tt.wantFailed)
			}
		})
	}
}
