package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/client-go/tools/clientcmd"
	utilexec "k8s.io/client-go/util/exec"

	"github.com/wherry-project/wherry/internal/cli/movecheck"
	"github.com/wherry-project/wherry/internal/cli/movecheck/inventory"
)

// moveCheck is `wherry doctor` for manifests or another cluster. Unlike the check of a machine, it works on every system.
type moveCheck struct {
	*session
	paths []string
	from  string
}

func doctorCommand(s *session) *cobra.Command {
	m := &moveCheck{session: s}
	cmd := machineDoctorCommand(s)
	cmd.DisableFlagParsing = false
	cmd.Short = "Check whether this machine can run Wherry, or what a move to Wherry would change"
	cmd.Long += "\n\nWith -f or --from, it checks manifests or another cluster instead, and needs neither root nor a Wherry cluster. " +
		"It lists what is protected now and would be open, what cannot run, what is built in, what is ignored, what needs a setting, " +
		"what was not checked, and which routes would be public. It reads no Secret. The exit code is 1 if something would be open or " +
		"cannot run, and otherwise 2 if something was not checked."
	cmd.Example += "\n\n  # Before a move\n  wherry doctor --from /etc/rancher/k3s/k3s.yaml\n  wherry kustomize apps | wherry doctor -f -"
	cmd.Flags().StringArrayVarP(&m.paths, "filename", "f", nil,
		"file or directory with rendered manifests, or - for standard input; may be repeated")
	cmd.Flags().StringVar(&m.from, "from", "", "kubeconfig of the cluster to check, which is only read")
	cmd.MarkFlagsMutuallyExclusive("filename", "from")
	checkMachine := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("filename") && !cmd.Flags().Changed("from") {
			return checkMachine(cmd, args)
		}
		if len(args) > 0 {
			return fmt.Errorf("unexpected argument %q: put -f before each path", args[0])
		}
		return m.run(cmd.Context())
	}
	return cmd
}

func (m *moveCheck) run(ctx context.Context) error {
	var v inventory.Inventory
	if err := m.read(ctx, &v); err != nil {
		return err
	}
	findings, err := movecheck.Check(&v)
	if err != nil {
		return err
	}
	for i, f := range findings {
		if i == 0 || findings[i-1].Harm != f.Harm {
			fmt.Fprintf(m.Out, "%s:\n", f.Harm)
		}
		fmt.Fprintf(m.Out, "  %s\n", oneLine(strings.Join(f.Subjects, ", ")+": "+f.Message))
		if i == len(findings)-1 || findings[i+1].Harm != f.Harm {
			fmt.Fprintln(m.Out)
		}
	}
	has := func(h movecheck.Harm) bool {
		return slices.ContainsFunc(findings, func(f movecheck.Finding) bool { return f.Harm == h })
	}
	fmt.Fprintf(m.Out, "Objects checked: %d. Secrets are not read.\n", len(v.Objects))
	switch {
	case has(movecheck.Open):
		return errors.New("something would be open: add the replacements before you remove anything, and repeat the check")
	case has(movecheck.CannotRun):
		return errors.New("something cannot run as it is")
	case has(movecheck.NotChecked), len(v.Objects) == 0:
		return utilexec.CodeExitError{Err: errors.New("the check is incomplete"), Code: 2}
	}
	fmt.Fprintln(m.Out, "Nothing was found that would be open or cannot run.")
	return nil
}

func (m *moveCheck) read(ctx context.Context, v *inventory.Inventory) error {
	if len(m.paths) == 0 {
		if err := m.readCluster(ctx, v); err != nil {
			return fmt.Errorf("--from: %w; name a kubeconfig with which kubectl reaches the cluster", err)
		}
	}
	for _, path := range m.paths {
		if path == "-" {
			v.Read("standard input", m.In)
		} else if err := v.ReadPath(path); err != nil {
			return fmt.Errorf("-f: %w; name a file or a directory, or - for standard input", err)
		}
	}
	return nil
}

func (m *moveCheck) readCluster(ctx context.Context, v *inventory.Inventory) error {
	file, err := (&clientcmd.ClientConfigLoadingRules{ExplicitPath: m.from}).Load()
	if err != nil {
		return err
	}
	config, err := clientcmd.NewNonInteractiveClientConfig(*file, *m.flags.Context, &clientcmd.ConfigOverrides{}, nil).ClientConfig()
	if err != nil {
		return err
	}
	defer m.progress("reading the cluster").Done()
	return v.ReadCluster(ctx, config)
}
