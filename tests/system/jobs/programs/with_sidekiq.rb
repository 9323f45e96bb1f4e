require "sidekiq/cli" if ARGV == ["work"]
require "sidekiq"

settings = {url: ENV["REDIS_URL"], network_timeout: Integer(ENV["TIMEOUT"])}
Sidekiq.configure_server { |config| config.redis = settings }
Sidekiq.configure_client { |config| config.redis = settings }

class RecordRun
  include Sidekiq::Worker

  def perform(name)
    File.write("ran", "#{name} #{ENV["WORKER"]}\n", mode: "a")
  end
end

if ARGV == ["work"]
  # The command line of Sidekiq wants a file with the jobs, but they are defined already.
  File.write("empty.rb", "")
  Sidekiq::CLI.instance.parse(%w[--concurrency 1 --require ./empty.rb])
  Sidekiq::CLI.instance.run
else
  $stdin.each_line(chomp: true) do |name|
    RecordRun.perform_async(name)
    File.write("accepted", "#{name}\n", mode: "a")
  end
end
