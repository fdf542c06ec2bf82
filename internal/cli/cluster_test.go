package cli

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
)

func (s *server) AddUser(_ context.Context, r *wherryv1.AddUserRequest) (*wherryv1.AddUserResponse, error) {
	s.users[r.GetName()] = r
	return &wherryv1.AddUserResponse{Token: "token-of-" + r.GetName()}, nil
}

func (s *server) ListUsers(context.Context, *wherryv1.ListUsersRequest) (*wherryv1.ListUsersResponse, error) {
	list := &wherryv1.ListUsersResponse{}
	for _, name := range slices.Sorted(maps.Keys(s.users)) {
		list.Users = append(list.Users, &wherryv1.LocalUser{
			Name:       name,
			Role:       s.users[name].GetRole(),
			Namespace:  s.users[name].GetNamespace(),
			Bound:      name != "bob",
			CreateTime: stamp("2030-01-01T00:00:00Z"),
		})
	}
	return list, nil
}

func (s *server) RevokeUser(_ context.Context, r *wherryv1.RevokeUserRequest) (*wherryv1.RevokeUserResponse, error) {
	if s.users[r.GetName()] == nil {
		return nil, apierr.NotFound("users", r.GetName())
	}
	delete(s.users, r.GetName())
	return &wherryv1.RevokeUserResponse{}, nil
}

// connectedCLI starts a server, and returns a function that runs a command line against it. The Kubernetes
// API is unreachable.
func connectedCLI(t *testing.T) (*server, func(line string) (out, errOut string, err error)) {
	t.Setenv("HOME", t.TempDir())
	s, address, kubeconfig := serve(t)
	flags := []string{"--kubeconfig", kubeconfig, "--grpc-address", address, "--server", "https://" + testkit.Refusing(t)}
	return s, func(line string) (string, string, error) {
		return execute("", append(strings.Fields(line), flags...)...)
	}
}

func TestUsers(t *testing.T) {
	s, wherry := connectedCLI(t)
	out, errOut, err := wherry("user add alice --role edit -n shop")
	checkError(t, err, "")
	if want := "user alice added with the role edit in the namespace shop\n"; !strings.HasSuffix(errOut, want) {
		t.Errorf("user add says %q, want %q", errOut, want)
	}
	config, err := clientcmd.Load([]byte(out))
	checkError(t, err, "")
	checkEqual(t, "namespace", config.Contexts[config.CurrentContext].Namespace, "shop")
	checkEqual(t, "users", slices.Collect(maps.Keys(config.AuthInfos)), []string{"alice"})
	checkEqual(t, "token", config.AuthInfos["alice"].Token, "token-of-alice")
	if strings.Contains(out, "client-key") {
		t.Errorf("the user has got the administrator's key:\n%s", out)
	}

	_, _, err = wherry("user add eve --role admin --namespace=")
	checkError(t, err, "the namespace is empty")
	_, _, err = wherry("user add bob --role view")
	checkError(t, err, "")
	out, _, err = wherry("user list")
	checkError(t, err, "")
	checkEqual(t, "user list", out, ""+
		"NAME    ROLE                     NAMESPACE   ADDED\n"+
		"alice   edit                     shop        2030-01-01T00:00:00Z\n"+
		"bob     view (binding deleted)   <all>       2030-01-01T00:00:00Z\n")

	_, _, err = wherry("user revoke alice")
	checkError(t, err, "")
	_, _, err = wherry("user revoke alice")
	checkError(t, err, "not found")
	checkEqual(t, "remaining users", slices.Collect(maps.Keys(s.users)), []string{"bob"})
}

func TestJoinCommand(t *testing.T) {
	for _, tt := range []struct{ name, sudoUser, members, want string }{
		{"root", "", "10.0.0.1:7443", "wherry cluster join 10.0.0.1:7443 <<<T"},
		{"sudo", "alice", "10.0.0.1:7443", "sudo wherry cluster join 10.0.0.1:7443 <<<T"},
		{"IPv6 is quoted", "", "c1:7443,[fd00::1]:7443", "wherry cluster join 'c1:7443,[fd00::1]:7443' <<<T"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Setenv("SUDO_USER", tt.sudoUser)
			checkEqual(t, "joinCommand", joinCommand(tt.members, "", "T"), tt.want)
		})
	}
}

func TestUpgradeAdvice(t *testing.T) {
	for _, tt := range []struct {
		name             string
		member, possible int32
		want             string
	}{
		{"nothing to do", 1, 1, "The cluster has level 1."},
		{"ready", 2, 2, "The cluster has level 1; `wherry cluster upgrade --finish` raises it to 2."},
		{"a node is too old", 2, 1, "The cluster has level 1; it can rise to 2 when all of them understand it."},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out strings.Builder
			checkError(t, printVersions(&out, &wherryv1.GetVersionsResponse{
				Level:         1,
				PossibleLevel: tt.possible,
				Members:       []*wherryv1.ProgramVersion{{Name: "c1", Level: tt.member}},
			}), "")
			_, advice, _ := strings.Cut(out.String(), "\n\n")
			checkEqual(t, "advice", advice, tt.want+"\n")
		})
	}
}

func TestRefuseExisting(t *testing.T) {
	dir := t.TempDir()
	file := write(t, filepath.Join(dir, "file"), "old backup")
	dangling := filepath.Join(dir, "link")
	checkError(t, os.Symlink("nowhere", dangling), "")
	for _, tt := range []struct {
		name, file string
		force      bool
		err        string
	}{
		{name: "a new name", file: filepath.Join(dir, "new")},
		{name: "a file", file: file, err: "already exists"},
		{name: "a dangling link", file: dangling, err: "already exists"},
		{name: "--force", file: file, force: true},
	} {
		t.Run(tt.name, func(t *testing.T) { checkError(t, refuseExisting(tt.file, tt.force), tt.err) })
	}
}
