package main

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestTakeover kills the voter, and continues on the running standby.
func TestTakeover(t *testing.T) {
	voter, standby := newHost(t, "c1"), newHost(t, "c2")
	run := func(h *host, fails bool, want string, args ...string) {
		t.Helper()
		if out, err := h.do(args...); (err != nil) != fails || !strings.Contains(out, want) {
			t.Fatalf("controld %v on %s: %v, want %q in\n%s", args, h.name, err, want, out)
		}
	}
	run(standby, true, "contains no member's data: run the command on the standby's machine", "takeover", "--yes")
	run(voter, false, "", "init", "--admin-kubeconfig", voter.kubeconfig())
	voter.start()
	config, _ := admin(t, voter, voter)
	tlsConfig, err := rest.TLSConfigFor(config)
	if err != nil {
		t.Fatal(err)
	}
	token := tokenFile(t, wherryv1.NewClusterClient(dial(t, tlsConfig, voter)), wherryv1.Role_ROLE_CONTROL)
	run(standby, false, "joined", "join", voter.at(), "--standby", "--token-file", token)
	standby.start()
	_, core := admin(t, voter, standby)
	createMap(t.Context(), t, core, "before")
	testkit.Eventually(t, patience, func() error {
		dataDir := filepath.Join(standby.dir, "data")
		m, _, err := member.Open(dataDir)
		if err == nil && !m.Entered {
			err = errors.New("the standby has not entered")
		}
		_, noContact := member.LastContact(dataDir)
		return errors.Join(err, noContact)
	})
	run(standby, true, "the voter answers at "+voter.at(), "takeover", "--yes")

	_ = voter.stop(syscall.SIGKILL) // the error is the signal
	run(standby, false, "last contact: 2", "takeover", "--show")
	run(standby, false, "nothing was changed", "takeover", "--show") // so it is still a standby
	run(standby, false, "the API answers", "takeover", "--yes")
	run(standby, false, "already the only member", "takeover", "--yes")
	_, core = admin(t, voter, standby)
	createMap(t.Context(), t, core, "after")
	revisions := map[string]uint64{}
	for _, name := range []string{"before", "after"} {
		m, err := core.ConfigMaps("default").Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if revisions[name], err = strconv.ParseUint(m.ResourceVersion, 10, 64); err != nil {
			t.Fatal(err)
		}
	}
	if revisions["after"] < revisions["before"]+1<<20 {
		t.Errorf("the revisions have not jumped: %v", revisions)
	}

	deposed := fmt.Sprint(member.ErrDeposed)
	run(voter, true, deposed)
	_ = standby.stop(syscall.SIGKILL)
	run(voter, true, deposed)
	_, err = voter.do()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != exitDeposed {
		t.Errorf("the former voter ends with %v, want the code %d, after which systemd does not restart it", err, exitDeposed)
	}
	run(voter, false, "only if the standby's data are lost", "recover", "--yes")
	voter.start()
}
