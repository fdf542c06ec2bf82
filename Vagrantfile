# A Wherry cluster of Debian machines, by default three members, for libvirt and VirtualBox. See docs/guides/vagrant.md.

# The other machines need the first machine's cluster.
ENV["VAGRANT_NO_PARALLEL"] = "yes"

count = lambda do |name, default, range|
  value = Integer(ENV.fetch(name, default), 10, exception: false)
  range.cover?(value) ? value : abort("#{name} must be a number from #{range.min} to #{range.max}, not '#{ENV[name]}'")
end
members = count.call("WHERRY_MEMBERS", "3", 1..7)
workers = count.call("WHERRY_WORKERS", "0", 0..200)
package = ENV["WHERRY_PACKAGE"] || Dir[File.join(__dir__, "dist", "wherry*amd64.deb")].max_by { |file| File.mtime(file) }

# This file exists on a machine that is in the cluster.
joined = "/var/lib/wherry-vagrant-joined"

# Runs a command as root on a machine, and returns the command's standard output.
capture = lambda do |machine, command|
  output = +""
  machine.communicate.sudo(command) { |stream, text| output << text if stream == :stdout }
  output
end

Vagrant.configure("2") do |config|
  config.vm.box = ENV.fetch("WHERRY_BOX", "debian/trixie64")
  config.vm.synced_folder ".", "/vagrant", disabled: true
  %w[libvirt virtualbox].each do |name|
    config.vm.provider name do |provider|
      provider.memory = 1024
    end
  end

  config.vm.provider "virtualbox" do |_, override|
    override.vm.box = ENV.fetch("WHERRY_BOX", "bento/debian-13") # Debian's own box is only for libvirt
  end

  if package
    config.vm.provision "file", source: package, destination: "/tmp/wherry.deb"
    # Replicated claims need drbd-utils, but not the mail server that it recommends.
    config.vm.provision "shell", env: { "DEBIAN_FRONTEND" => "noninteractive" }, inline: <<~SHELL
      set -e
      apt-get update -qq
      apt-get install -qq --no-install-recommends drbd-utils
      apt-get install -qq /tmp/wherry.deb
    SHELL
  else
    config.trigger.before :up, :provision do |trigger|
      trigger.ruby { abort "dist/ has no package: run `make package ARCH=amd64`, or set WHERRY_PACKAGE to a .deb file" }
    end
  end

  (1..members + workers).each do |n|
    config.vm.define "wherry#{n}", primary: n == 1 do |node|
      node.vm.hostname = "wherry#{n}"
      node.vm.network "private_network", ip: "192.168.56.#{10 + n}"

      # A trigger, because a provisioner cannot pass the token from one machine to another.
      node.trigger.after :up, :provision do |trigger|
        trigger.ruby do |env, machine|
          # After `vagrant halt`, the commands would wait for a majority, and Vagrant would never start the next member.
          next if machine.communicate.test("test -e #{joined}")

          first = env.machine(:wherry1, machine.provider_name)
          if n == 1
            capture.call(machine, "wherry cluster create")
          else
            role = n <= members ? "control" : "node"
            capture.call(machine, capture.call(first, "wherry cluster token create --role #{role} --print-join-command"))
          end
          kubeconfig = env.local_data_path.join("kubeconfig")
          File.write(kubeconfig, capture.call(first, "wherry cluster kubeconfig"), perm: 0o600)
          capture.call(machine, "touch #{joined} && sync")
          machine.ui.success("The machine is in the cluster: export KUBECONFIG=#{kubeconfig}")
        end
      end
    end
  end
end
