package alerts

import (
	"net/smtp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/report"
)

func TestBeginAndEnd(t *testing.T) {
	inWorld(t, report.Ntfy, "http://r/topic", func(w *world) {
		w.expect(w.pass(4*time.Minute, 1)) // a reboot
		w.expect(w.pass(time.Hour, 0))
		w.expect(w.pass(4*time.Minute, 1))
		w.elect()
		w.expect(w.pass(2*time.Minute, 1), "CRITICAL node n0")

		before := w.snapshot().Revision()
		w.elect()
		w.expect(w.pass(3*time.Hour, 1))
		if w.snapshot().Revision() != before {
			w.Error("an unchanged cluster was written to")
		}

		w.elect()
		w.expect(w.pass(time.Hour, 0), "RESOLVED node n0")
	})
}

func TestWeeklyNote(t *testing.T) {
	inWorld(t, report.Ntfy, "http://r/topic", func(w *world) {
		w.expect(w.pass(time.Hour, 0))
		w.outdated.Store(true)
		w.expect(w.pass(time.Hour, 0), "NOTE cluster: newer images")
		w.elect()
		w.expect(w.pass(week-2*time.Hour, 0))
		w.expect(w.pass(2*time.Hour, 0), "NOTE cluster: newer images")
	})
}

func TestReceiverDown(t *testing.T) {
	inWorld(t, report.Ntfy, "http://r/topic", func(w *world) {
		w.setDown(true)
		w.pass(time.Hour, 1)
		w.elect()
		w.pass(time.Hour, 0)
		if got := w.storedState().Failures["r"].Error; got != "refused" {
			w.Errorf("the stored failure is %q, want that of the connection", got)
		}

		w.setDown(false)
		w.expect(w.pass(time.Hour, 0), "CRITICAL node n0.*RESOLVED node n0")
		if state := w.storedState(); len(state.Failures) > 0 || len(state.Changes) > 0 {
			w.Errorf("after the delivery, the state is %+v, want no failures and no changes", state)
		}
	})
}

func TestStormAndFlapping(t *testing.T) {
	inWorld(t, report.Ntfy, "http://r/topic", func(w *world) {
		w.expect(w.pass(time.Hour, 40), "40 new problems")
		w.expect(w.pass(7*time.Hour, 0), "40 resolved")
		var got []string
		for i := range 40 {
			got = append(got, w.pass(7*time.Minute, i%2)...)
		}
		got = append(got, w.pass(time.Hour, 0)...)
		w.expect(got, "CRITICAL", "RESOLVED", "CRITICAL", "RESOLVED.*came back 18 times")
	})
}

func TestFormats(t *testing.T) {
	const web = "http://u:p@r/x"
	tests := []struct{ kind, address, want string }{
		{
			kind:    report.Ntfy,
			address: web,
			want: "POST /x .*Authorization: Basic dTpw.*Priority: high.*" +
				"Title: Wherry: node n0: NodeLost.*Run:\nreboot$",
		},
		{report.Slack, web, `\{"text":".*lt;!channel`},
		{report.Discord, web, `"allowed_mentions":\{"parse":\[\]\},"content":".*node n0`},
		{report.Webhook, web, `"problems":\[\{"resolved":false,"object":"node n0","severity":"critical"`},
		{report.Webhook, web, `"message":"CRITICAL node n0[^"]*","priority":8`}, // for Gotify
		{
			kind:    report.Email,
			address: "smtp://r?to=a+b@example.com&helo=c1.example.com",
			want:    `^EHLO c1.example.com\n.*RCPT TO:<a\+b@example.com>.*Subject: Wherry: node n0: NodeLost.*reboot`,
		},
	}
	for _, tt := range tests {
		t.Run(tt.kind, func(t *testing.T) {
			inWorld(t, tt.kind, tt.address, func(w *world) {
				w.expect(w.pass(10*time.Minute, 1), tt.want)
			})
		})
	}
}

func TestHeartbeatNeedsLeader(t *testing.T) {
	inWorld(t, report.Heartbeat, "http://r/ping", func(w *world) {
		w.expect(w.pass(10*time.Minute, 1), slices.Repeat([]string{"^GET /ping "}, 10)...)
		w.stop()
		w.expect(w.pass(10*time.Minute, 1))
	})
}

func TestTestMessage(t *testing.T) {
	tests := []struct {
		name string
		down bool
		want string
	}{
		{"it arrives", false, ""},
		{"the error does not quote the URL", true, "refused"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inWorld(t, report.Ntfy, "http://r/secret-topic", func(w *world) {
				w.setDown(tt.down)
				got := w.Test(w.Context(), w.snapshot())
				if diff := cmp.Diff(map[string]string{"r": tt.want}, got); diff != "" {
					w.Errorf("results (-want +got):\n%s", diff)
				}
			})
		})
	}
}

func TestMailLogin(t *testing.T) {
	tests := []struct {
		name    string
		offered []string
		want    []string
	}{
		{"PLAIN is preferred", []string{"LOGIN", "PLAIN"}, []string{"PLAIN", "\x00me\x00secret"}},
		{"LOGIN", []string{"XOAUTH2", "LOGIN"}, []string{"LOGIN", "", "me", "secret"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l := &login{"me", "secret"}
			mechanism, response, err := l.Start(&smtp.ServerInfo{TLS: true, Auth: tt.offered})
			got := []string{mechanism}
			for err == nil { // the server keeps asking
				got = append(got, string(response))
				response, err = l.Next(nil, true)
			}
			if !slices.Equal(got, tt.want) {
				t.Errorf("a server with %q got %q, want %q", tt.offered, got, tt.want)
			}
		})
	}
}

func TestNoMailPasswordWithoutTLS(t *testing.T) {
	inWorld(t, report.Email, "smtp://me:secret@r?to=a@example.com", func(w *world) {
		got := strings.Join(w.pass(10*time.Minute, 1), "")
		if !strings.Contains(got, "EHLO") || strings.Contains(got, "AUTH") {
			w.Errorf("a server without TLS has got %q, want a greeting and no login", got)
		}
	})
}
