package member_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
)

const own, other = "127.0.0.1:7443", "127.0.0.2:7443"

// save saves a member with a new identity in a new data directory.
func save(t *testing.T, m member.Member) (dataDir string) {
	t.Helper()
	dataDir = t.TempDir()
	ca, err := pki.NewAuthority("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	identity := filepath.Join(member.PrepareDir(dataDir), "identity")
	if _, err := ca.NewKeyPair(identity, pki.MemberRequest(m.Name, []string{m.Name}, nil), time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := m.Save(dataDir); err != nil {
		t.Fatal(err)
	}
	return dataDir
}

func TestSaveAndOpen(t *testing.T) {
	if err := member.RefuseData(t.TempDir()); err != nil {
		t.Errorf("an empty directory is refused: %v", err)
	}
	want := member.Member{Level: level.Newest, ID: "c1-0", Name: "c1", Members: []string{own, other}, Entered: true}
	dataDir := save(t, want)
	got, keys, err := member.Open(dataDir)
	if err != nil || !reflect.DeepEqual(got, want) || keys.Leaf().VerifyHostname("c1") != nil {
		t.Errorf("opened %+v, %v; want %+v", got, err, want)
	}
	if err := member.RefuseData(dataDir); err == nil || !strings.Contains(err.Error(), "contains the data of member c1-0") {
		t.Errorf("a member's data is not refused: %v", err)
	}
}

func TestOpenRefuses(t *testing.T) {
	for _, tt := range []struct{ name, json, want string }{
		{"not JSON", `{`, "member.json cannot be read"},
		{"empty", ``, "run `controld leave`"},
		{"no level", `{"id":"c1-0"}`, "no valid level"},
		{"newer", `{"level":99}`, "this version is too old"},
		{"no identity", `{"level":1}`, "read this member's identity"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dataDir := t.TempDir()
			if _, _, err := member.Open(dataDir); err == nil || !strings.Contains(err.Error(), "contains no member's data") {
				t.Errorf("opened an empty directory: %v", err)
			}
			if err := os.Mkdir(member.Dir(dataDir), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(member.Dir(dataDir), "member.json"), []byte(tt.json), 0o600); err != nil {
				t.Fatal(err)
			}
			if _, _, err := member.Open(dataDir); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
			if err := member.RefuseData(dataDir); err == nil {
				t.Error("data that cannot be read is not refused")
			}
		})
	}
}

func raftConfig() raftstore.Config {
	return raftstore.Config{
		Address: own, Codec: api.NewCodec(kinds.Table(), 0), Logger: slog.New(slog.DiscardHandler),
		Dial: func(context.Context, string) (grpc.ClientConnInterface, error) {
			return nil, errors.New("this test has no other members")
		},
	}
}

// TestLostRaftData opens a member that has voted and whose Raft data is gone: it must start again
// with a new id, and the former directories must be deleted when it is complete.
func TestLostRaftData(t *testing.T) {
	was := member.Member{Level: level.Newest, ID: "c1-0", Name: "c1", Members: []string{own, other}, Entered: true}
	dataDir := save(t, was)
	for _, former := range []string{"raft", "raft-c1-1"} {
		if err := os.Mkdir(filepath.Join(member.Dir(dataDir), former), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	m := was
	raft, err := m.OpenRaft(dataDir, raftConfig())
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := raft.Close(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	if m.ID == was.ID || m.Entered || !strings.Contains(m.Rebuilding, "does not exist") {
		t.Errorf("the member continues as %+v", m)
	}
	if reread, _, err := member.Open(dataDir); err != nil || !reflect.DeepEqual(reread, m) {
		t.Errorf("member.json contains %+v, %v; want %+v", reread, err, m)
	}
	if err := m.RemoveFormer(dataDir); err != nil {
		t.Fatal(err)
	}
	entries, err := os.ReadDir(member.Dir(dataDir))
	if err != nil {
		t.Fatal(err)
	}
	var left []string
	for _, e := range entries {
		left = append(left, e.Name())
	}
	if want := []string{"identity", "member.json", "raft-" + m.ID}; !slices.Equal(left, want) {
		t.Errorf("%v are left, want %v", left, want)
	}
}

// TestLostRaftDataOfOnlyMember checks that a member that knows no others stops and keeps its id,
// also if its address has changed.
func TestLostRaftDataOfOnlyMember(t *testing.T) {
	was := member.Member{Level: level.Newest, ID: "c1-0", Name: "c1", Members: []string{other}, Entered: true}
	dataDir := save(t, was)
	m := was
	if _, err := m.OpenRaft(dataDir, raftConfig()); !errors.Is(err, raftstore.ErrDamaged) ||
		!strings.Contains(err.Error(), "wherry cluster restore") {
		t.Errorf("got %v", err)
	}
	if reread, _, err := member.Open(dataDir); err != nil || !reflect.DeepEqual(reread, was) || !reflect.DeepEqual(m, was) {
		t.Errorf("member.json contains %+v, %v; want %+v", reread, err, was)
	}
}
