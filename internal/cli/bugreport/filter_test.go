package bugreport

import (
	"strings"
	"testing"
)

func TestLog(t *testing.T) {
	const journal = "2030-01-02T15:04:05.000001+00:00 "
	cases := []struct{ name, line, want string }{ // without want, the line stays
		{name: "names", line: `time=2030-01-02T15:04:05.000Z level=INFO msg="node connected" node=n1`},
		{name: "error of a machine", line: journal + `noded[7]: msg="save checkpoint failed" err="write \"/var/x\": input/output error"`},
		{name: "Raft", line: `msg="raft: failed to heartbeat to" peer=10.0.0.2:7443 "backoff time"=10ms error="dial: no route"`},
		{name: "systemd", line: journal + "systemd[1]: noded.service: Main process exited, code=killed, status=9/KILL"},
		{name: "goroutine", line: "goroutine 12 [chan receive, 5 minutes]:", want: "goroutine 12 [chan receive, 5 minutes]"},
		{name: "frame", line: "\tinternal/node/node.go:264 +0x1d", want: "\tinternal/node/node.go:264"},
		{name: "arguments", line: "example.com/a.(*Node).run(0xc0de, {0x5ec2e7?, 0x10})", want: "example.com/a.(*Node).run(…)"},
		{name: "panic", line: "panic: bad value MARKER", want: "panic: [removed]"},
		{name: "unknown line", line: journal + "mount[9]: password=MARKER", want: journal + "mount[9]: [removed]"},
		{name: "unknown attribute", line: "msg=hello token=MARKER", want: "msg=hello token=[removed]"},
		{name: "cut record", line: `msg=waiting err="MARKER`, want: "msg=waiting [removed]"},
		{
			name: "error of a pod",
			line: `msg="pod step failed" pod=a/b err="mount MARKER: Permission denied"`,
			want: `msg="pod step failed" pod=a/b err="[removed; mentions: permission denied]"`,
		},
		{
			name: "attributes inside a value",
			line: `msg="send an alert failed; retrying" err="x\" node=MARKER msg=waiting err=\"MARKER"`,
			want: `msg="send an alert failed; retrying" err=[removed]`,
		},
		{
			name: "URLs",
			line: `msg=waiting err="Get https://h:1/MARKER?MARKER: no; smtp://u:MAR/KER@h"`,
			want: `msg=waiting err="Get https://h:1/[removed]: no; smtp://[removed]"`,
		},
		{
			name: "recovered panic",
			line: `msg="request handler panicked" panic=MARKER stack="main.f(0x1)\n\tmain.go:1 +0x1\nMARKER"`,
			want: `msg="request handler panicked" panic=[removed] stack="main.f(…)\n\tmain.go:1\n[removed]"`,
		},
		{name: "digest", line: "msg=a image=r.test:5000/a:1@sha256:0123"},
		{name: "login in an image", line: "msg=a image=ann:MARKER@r.test/a@sha256:0123", want: "msg=a image=[removed]"},
		{name: "login in a key", line: "noded: registries.ann:MARKER@r.test: invalid", want: "noded: [removed] invalid"},
		{name: "space in a login", line: `msg=waiting err="ftp://ann:MARKER 1@h"`, want: `msg=waiting err="ftp://[removed] [removed]"`},
		{name: "IPv6", line: "msg=waiting err=https://[fd00::1]:6443"},
		{name: "message of net/http", line: `msg="http: panic serving 10.0.0.1:1: MARKER"`, want: "msg=[removed]"},
		{name: "exit", line: `noded: max-pods: "MARKER" is invalid`, want: "noded: max-pods: [removed] is invalid"},
		{name: "YAML", line: "noded: yaml: line 3: unknown anchor 'MARKER'", want: "noded: yaml: line 3: [removed]"},
		{
			name: "variable of a unit",
			line: journal + "systemd[1]: noded.service: Ignoring invalid environment assignment 'A MARKER'",
			want: journal + "systemd[1]: [removed]",
		},
	}
	for _, c := range cases {
		if c.want == "" {
			c.want = c.line
		}
		if got := filterLog(c.line + "\n"); got != c.want+"\n" {
			t.Errorf("%s:\n got %q\nwant %q", c.name, got, c.want+"\n")
		}
	}
}

func TestSettings(t *testing.T) {
	got, err := filterSettingsFile(`
max-pods: 50
password: MARKER
data-dir: {nested: MARKER}
"MARKER as a key": 1
dns-upstream: [10.0.0.1, [nested]]
registries:
  user:MARKER@a.test: {}
  a.test: {password: first,second, password:123456, registries: {c.test: {}}}
  b.test:5000: {plain-http: true, username: MARKER, password: MARKER, mirrors: ["https://m.test/MARKER", "u:MARKER@m.test"]}
`)
	const want = `'[removed]': '[removed]'
data-dir: '[removed]'
dns-upstream:
- 10.0.0.1
- '[removed]'
max-pods: 50
password: '[removed]'
registries:
  '[removed]': {}
  a.test:
    '[removed]': '[removed]'
    password: '[removed]'
    registries: '[removed]'
  b.test:5000:
    mirrors:
    - https://m.test/[removed]
    - '[removed]'
    password: '[removed]'
    plain-http: true
    username: '[removed]'
`
	if err != nil || got != want {
		t.Errorf("got\n%s%v\nwant\n%s", got, err, want)
	}
}

// With aliases, a node's answer of 64 KiB would take gigabytes.
func TestSettingsWithAliases(t *testing.T) {
	long := strings.Repeat("x", 1000)
	aliases := strings.Repeat(", *a", 1000)
	cases := []struct{ name, file string }{
		{"in UTF-16", "\xff\xfe" + strings.Join(strings.Split("name: [&a "+long+aliases+"]", ""), "\x00") + "\x00"},
		{"in the file", "name: [&a " + long + aliases + "]"},
		{"escaped in the text of registries", `registries: "r.test: {mirrors: [\x26a ` + long + aliases + `]}"`},
	}
	for _, c := range cases {
		if got, err := filterSettingsFile(c.file); len(got) > len(c.file) {
			t.Errorf("%s: %d bytes have become %d: %v", c.name, len(c.file), len(got), err)
		}
	}
}
