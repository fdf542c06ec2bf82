// Package restore brings a cluster's state back from a backup when all members are lost, and checks in a
// drill that this would work.
package restore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/pki"
)

// Target is the machine that becomes the only member of the restored cluster.
type Target struct {
	Member  member.New
	DataDir string
	// Admin is the administrator's kubeconfig, which is written unless it exists.
	Admin bootstrap.Admin
	// WriteConfig writes the daemon's configuration file.
	WriteConfig func() error
}

// Cluster creates the data of a single-member cluster from a backup, and tells out what to do next. The data
// appear in the last step, so a failed attempt can be repeated.
func Cluster(b *statefile.Backup, to Target, out io.Writer) error {
	r, err := to.Member.Restore(b, member.PrepareDir(to.DataDir), false)
	if err != nil {
		return err
	}
	wrote, err := writeAdmin(to.Admin, r.CA)
	if err != nil {
		return err
	}
	if err := to.WriteConfig(); err != nil {
		return err
	}
	if err := r.Save(to.DataDir); err != nil {
		return err
	}
	fmt.Fprintf(out, "cluster %s restored: %d objects as of %s (revision %d); revisions continue from %d\n\n",
		b.Cluster, b.Objects, b.Created.Format(time.RFC3339), b.Revision, r.Revision)
	if wrote {
		fmt.Fprintf(out, "an administrator's kubeconfig is %s\n", to.Admin.File)
	}
	others := cmp.Or(strings.Join(r.Others, ", "), "none")
	_, err = fmt.Fprintf(out, "next: start controld; then join the other members (formerly: %s) again with %s\n", others, member.RejoinLine)
	return err
}

// writeAdmin writes an administrator's kubeconfig unless the file exists.
func writeAdmin(admin bootstrap.Admin, ca *pki.Authority) (bool, error) {
	if _, err := os.Stat(admin.File); !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	return true, admin.Write(ca, pki.EncodeCertificate(ca.Certificate().Raw), time.Now())
}
