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
	inCluster(t, report.Ntfy, "http://r/topic", func(c *testCluster) {
		c.expect(c.pass(4*time.Minute, 1)) // a reboot
		c.expect(c.pass(time.Hour, 0))
		c.expect(c.pass(4*time.Minute, 1))
		c.elect()
		c.expect(c.pass(2*time.Minute, 1), "CRITICAL node n0")

		before := c.snapshot().Revision()
		c.elect()
		c.expect(c.pass(3*time.Hour, 1))
		if c.snapshot().Revision() != before {
			c.Error("an unchanged cluster was written to")
		}

		c.elect()
		c.expect(c.pass(time.Hour, 0), "RESOLVED node n0")
	})
}

func TestWeeklyNote(t *testing.T) {
	inCluster(t, report.Ntfy, "http://r/topic", func(c *testCluster) {
		c.expect(c.pass(time.Hour, 0))
		c.outdated.Store(true)
		c.expect(c.pass(time.Hour, 0), "NOTE cluster: newer images")
		c.elect()
		c.expect(c.pass(week-2*time.Hour, 0))
		c.expect(c.pass(2*time.Hour, 0), "NOTE cluster: newer images")
	})
}

func TestReceiverDown(t *testing.T) {
	inCluster(t, report.Ntfy, "http://r/topic", func(c *testCluster) {
		c.setDown(true)
		c.pass(time.Hour, 1)
		c.elect()
		c.pass(time.Hour, 0)
		if got := c.storedState().Failures["r"].Error; got != "refused" {
			c.Errorf("the stored failure is %q, want that of the connection", got)
		}

		c.setDown(false)
		c.expect(c.pass(time.Hour, 0), "CRITICAL node n0.*RESOLVED node n0")
		if state := c.storedState(); len(state.Failures) > 0 || len(state.Changes) > 0 {
			c.Errorf("after the delivery, the state is %+v, want no failures and no changes", state)
		}
	})
}

func TestStormAndFlapping(t *testing.T) {
	inCluster(t, report.Ntfy, "http://r/topic", func(c *testCluster) {
		c.expect(c.pass(time.Hour, 40), "40 new problems")
		c.expect(c.pass(7*time.Hour, 0), "40 resolved")
		var got []string
		for i := range 40 {
			got = append(got, c.pass(7*time.Minute, i%2)...)
		}
		got = append(got, c.pass(time.Hour, 0)...)
		c.expect(got, "CRITICAL", "RESOLVED", "CRITICAL", "RESOLVED.*came back 18 times")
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
			inCluster(t, tt.kind, tt.address, func(c *testCluster) {
				c.expect(c.pass(10*time.Minute, 1), tt.want)
			})
		})
	}
}

func TestHeartbeatNeedsLeader(t *testing.T) {
	inCluster(t, report.Heartbeat, "http://r/ping", func(c *testCluster) {
		c.expect(c.pass(10*time.Minute, 1), slices.Repeat([]string{"^GET /ping "}, 10)...)
		c.stop()
		c.expect(c.pass(10*time.Minute, 1))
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
			inCluster(t, report.Ntfy, "http://r/secret-topic", func(c *testCluster) {
				c.setDown(tt.down)
				got := c.Test(c.Context(), c.snapshot())
				if diff := cmp.Diff(map[string]string{"r": tt.want}, got); diff != "" {
					c.Errorf("results (-want +got):\n%s", diff)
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
	inCluster(t, report.Email, "smtp://me:secret@r?to=a@example.com", func(c *testCluster) {
		got := strings.Join(c.pass(10*time.Minute, 1), "")
		if !strings.Contains(got, "EHLO") || strings.Contains(got, "AUTH") {
			c.Errorf("a server without TLS has got %q, want a greeting and no login", got)
		}
	})
}
