package shim

import (
	"errors"
	"io"
	"os"
	"syscall"
)

// noded starts some processes before it has a job for them. Such a process waits at a Unix socket, and exits when noded's end
// is closed. A job consists of files and a message. The process confirms a job before it does anything that could be noticed,
// so that noded may give a job without a confirmation to another process.
const (
	// JobFD is the socket's file descriptor.
	JobFD = 5
	// RunnerArg makes podrun a runner. Its job is a Launch with OpExec, with the program's three streams. It answers with
	// Launched, and later with an Exit, and then waits for the next job.
	RunnerArg = "runner"
	// SpareName is the name of a podshim without a pod. Its arguments are the path of podrun, and spaces that make room for its
	// later command line. Its one job is a pod's directory, with the listening socket and the shim's log.
	SpareName = "podspare"
)

// SendJob sends a job and waits for its confirmation.
func SendJob(socket *os.File, message any, files ...*os.File) error {
	fds := make([]int, len(files))
	for i, f := range files {
		fds[i] = int(f.Fd())
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	var sent error
	err = raw.Write(func(fd uintptr) bool {
		sent = syscall.Sendmsg(int(fd), []byte{0}, syscall.UnixRights(fds...), nil, syscall.MSG_NOSIGNAL)
		return sent != syscall.EAGAIN
	})
	if err := errors.Join(err, os.NewSyscallError("sendmsg", sent)); err != nil {
		return err
	}
	if err := NewConn(socket).WriteJSON(FrameMessage, message); err != nil {
		return err
	}
	_, err = io.ReadFull(socket, make([]byte, 1))
	return err
}

// ReceiveJob waits for a job with n files, and returns their descriptors. It returns io.EOF if no job will come. After an
// error the process must exit.
func ReceiveJob(socket *os.File, message any, n int) ([]int, error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil, err
	}
	control := make([]byte, syscall.CmsgSpace(4*n))
	var size int
	var received error
	err = raw.Read(func(fd uintptr) bool {
		for received = syscall.EINTR; received == syscall.EINTR; {
			_, size, _, _, received = syscall.Recvmsg(int(fd), make([]byte, 1), control, syscall.MSG_CMSG_CLOEXEC)
		}
		return received != syscall.EAGAIN
	})
	if err := errors.Join(err, os.NewSyscallError("recvmsg", received)); err != nil {
		return nil, err
	}
	messages, err := syscall.ParseSocketControlMessage(control[:size])
	if err != nil {
		return nil, err
	} else if len(messages) == 0 {
		return nil, io.EOF
	}
	fds, err := syscall.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != n {
		return nil, errors.Join(errors.New("a job lacks its files"), err)
	}
	return fds, NewConn(socket).ReadJSON(message)
}

// ConfirmJob confirms the job that ReceiveJob has returned.
func ConfirmJob(socket *os.File) error {
	_, err := socket.Write([]byte{0})
	return err
}
