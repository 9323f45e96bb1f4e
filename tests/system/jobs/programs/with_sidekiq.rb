require "sidekiq/cli" if ARGV == ["work"]
require "sidekiq"

settings = {url: ENV["REDIS_URL"], network_timeout: Integer(ENV["TIMEOUT"])}
Sidekiq.configure_server { |config| config.redis = settings }
Sidekiq.configure_client { |config| config.redis = settings }
$stdout.sync = true if ENV["PAUSABLE"] # The log shows when a paused job has ended.
padding = "x" * ENV["JOB_BYTES"].to_i
delay = ENV["DELAY"].to_i

class RecordRun
  include Sidekiq::Worker

  def perform(name, _padding)
    if ENV["FAILS_ONCE"] && !File.exist?("#{name}.failed")
      File.write("#{name}.failed", "")
      raise "the first attempt fails"
    end
    File.write("ran", "#{name} #{ENV["WORKER"]}\n", mode: "a")
    sleep ENV["JOB_SECONDS"].to_f
    sleep 0.01 while ENV["PAUSABLE"] && File.exist?("paused")
  end
end

if ARGV == ["work"]
  # The command line of Sidekiq wants a file with the jobs, but they are defined already.
  File.write("empty.rb", "")
  File.write("sidekiq.yml", delay.zero? ? "{}" : ":poll_interval_average: 1")
  threads = ENV.fetch("CONCURRENCY", "1")
  Sidekiq::CLI.instance.parse(%W[--concurrency #{threads} --config sidekiq.yml --require ./empty.rb])
  Sidekiq::CLI.instance.run
elsif ARGV == ["send"]
  $stdin.each_line(chomp: true) do |name|
    RecordRun.perform_in(delay, name, padding)
    File.write("accepted", "#{name}\n", mode: "a")
  rescue => error
    raise unless error.message.include?("maxmemory")
    File.write("refused", "#{name}\n", mode: "a")
  end
end
