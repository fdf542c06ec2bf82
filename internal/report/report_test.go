package report

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestWording(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		pod := &wherryv1.Subject{Kind: "Pod", Namespace: "a", Name: "p"}
		claim := &wherryv1.Subject{Kind: "PersistentVolumeClaim", Namespace: "a", Name: "data"}
		affected := func(listed int, total int32) string {
			consequences := slices.Repeat([]*wherryv1.Subject{pod}, listed)
			return Affected(&wherryv1.Problem{Consequences: consequences, ConsequenceCount: total})
		}
		in := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(time.Now().Add(d)) }
		tests := []struct{ name, got, want string }{
			{"name in a namespace", Name(pod), "pod a/p"},
			{"name of a claim", Name(claim), "claim a/data"},
			{"name of a node", Name(&wherryv1.Subject{Kind: "Node", Name: "n1"}), "node n1"},
			{"name of the cluster", Name(&wherryv1.Subject{Kind: "Cluster"}), "cluster"},
			{"no consequences", affected(0, 0), ""},
			{"three consequences", affected(3, 3), "pod a/p, pod a/p, pod a/p"},
			{"more consequences than are listed", affected(4, 30), "pod a/p, pod a/p, pod a/p and 27 more"},
			{"singular", Count(1, "time"), "1 time"},
			{"plural", Count(0, "time"), "0 times"},
			{"age", Age(in(-5 * time.Minute)), "5m"},
			{"age by a clock that is ahead", Age(in(time.Hour)), "0s"},
			{"age of no time", Age(nil), ""},
			{"ago", Ago(in(-5 * time.Minute)), "5m ago"},
			{"never", Ago(nil), "never"},
			{"sentence", Sentence("it fails"), "It fails."},
			{"sentence with a period", Sentence("it fails."), "It fails."},
			{"sentence about a host", Sentence("a.example fails"), "a.example fails."},
			{"sentence that begins beyond ASCII", Sentence("über all"), "über all."},
		}
		for _, tt := range tests {
			if tt.got != tt.want {
				t.Errorf("%s: got %q, want %q", tt.name, tt.got, tt.want)
			}
		}
	})
}

func TestParseReceiver(t *testing.T) {
	mailTo := func(from string, to ...string) Receiver { return Receiver{Type: Email, From: from, To: to} }
	tests := []struct {
		name    string
		kind    string
		address string
		want    Receiver
	}{
		{"ntfy by its host", "", "https://ntfy.example.com/t\n", Receiver{Type: Ntfy}},
		{"Slack by its host", "", "https://hooks.slack.example/t", Receiver{Type: Slack}},
		{"Discord by its host", "", "https://discord.example/t", Receiver{Type: Discord}},
		{"the path does not decide", "", "http://example.com/slack", Receiver{Type: Webhook}},
		{"the type overrides the host", Heartbeat, "https://ntfy.example.com/t", Receiver{Type: Heartbeat}},
		{"mail from the first recipient", "", "smtp://me:p@h?to=a+b@x,c@x", mailTo("a+b@x", "a+b@x", "c@x")},
		{"mail from the user", "", "smtps://me%40x:p@h?to=a@x&to=b@x", mailTo("me@x", "a@x", "b@x")},
		{"mail from another address", Email, "smtp://me%40x:p@h?to=a@x&from=f@x", mailTo("f@x", "a@x")},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := ParseReceiver(tt.kind, tt.address)
			if err != nil || got.URL == nil {
				t.Fatalf("ParseReceiver(%q, %q) = %v, %v", tt.kind, tt.address, got, err)
			}
			got.URL = nil
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("ParseReceiver(%q, %q) (-want +got):\n%s", tt.kind, tt.address, diff)
			}
		})
	}
}

func TestInvalidReceiverIsNotQuoted(t *testing.T) {
	tests := []struct {
		name    string
		kind    string
		address string
		want    string
	}{
		{"no scheme", "", "example.com/SECRET", "the URL must be"},
		{"another scheme", "", "ftp://example.com/SECRET", "the URL must be"},
		{"an unescaped password", "", "smtp://me:SECRET%@h?to=a@x", "the URL must be"},
		{"an unknown type", "pager", "https://example.com/SECRET", "the type must be"},
		{"mail by HTTP", Email, "https://example.com/SECRET", "the type must be"},
		{"a webhook by SMTP", Webhook, "smtp://me:SECRET@h?to=a@x", "the type must be"},
		{"no recipient", "", "smtp://me:SECRET@h", "?to=ADDRESS"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := ParseReceiver(tt.kind, tt.address)
			if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "SECRET") {
				t.Errorf("ParseReceiver(%q, %q): error %v, want %q and no secret",
					tt.kind, tt.address, err, tt.want)
			}
		})
	}
}

func TestBackupLine(t *testing.T) {
	then := timestamppb.New(time.Now().Add(-100 * 24 * time.Hour))
	tests := []struct {
		name   string
		status *wherryv1.GetStatusResponse
		want   string
	}{
		{"everything has a backup", &wherryv1.GetStatusResponse{LastBackupTime: then}, "100d ago"},
		{"a claim has none", &wherryv1.GetStatusResponse{LastBackupTime: then, UnprotectedClaimCount: 1}, "100d ago; 1 claim never"},
		{
			"directories have none",
			&wherryv1.GetStatusResponse{LastBackupTime: then, UnprotectedClaimCount: 1, UnprotectedDirectoryCount: 2},
			"100d ago; 1 claim and 2 directories never",
		},
		{
			"a path is left out",
			&wherryv1.GetStatusResponse{LastBackupTime: then, OmittedPaths: []*wherryv1.OmittedPath{{Namespace: "tv", Path: "/a\nb"}}},
			`100d ago; without "/a\nb" (tv)`,
		},
		{"nothing has a backup", &wherryv1.GetStatusResponse{UnprotectedClaimCount: 1}, "never"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := BackupLine(tt.status); got != tt.want {
				t.Errorf("BackupLine(%v) = %q, want %q", tt.status, got, tt.want)
			}
		})
	}
}
