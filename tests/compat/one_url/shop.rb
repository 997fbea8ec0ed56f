# A shop in Rails, with Rack::Attack. `shops.py` describes its pages.
require "rails"
require "action_controller/railtie"
require "active_support/core_ext/integer/time"
require "rack/attack"
require "webrick"

class Shop < Rails::Application
  config.load_defaults Rails::VERSION::STRING.to_f
  config.eager_load = false
  config.secret_key_base = "secret"
  config.root = __dir__
  config.logger = Logger.new($stderr, level: :warn)
  config.log_level = :warn
  # {settings}
end

Rack::Attack.blocklist("guesses") do |request|
  request.path == "/guess" &&
    Rack::Attack::Allow2Ban.filter(request.ip, maxretry: 3, findtime: 1.year, bantime: 1.hour) { true }
end
Rack::Attack.blocklisted_responder = ->(_request) { [429, {}, []] }

Shop.initialize!
Shop.routes.draw do
  get "login/:name" => "pages#login"
  get "user" => "pages#user"
  get "guess" => "pages#guess"
  get "page/:number/:size" => "pages#page"
  get "count" => "pages#count"
  get "lock/:name" => "pages#lock"
end

class PagesController < ActionController::Base
  def login = render(plain: session[:user] = params[:name])

  def user = render(plain: session[:user] || "anonymous")

  def guess = head(:unauthorized)

  def page
    result = "hit"
    options = { expires_in: params[:ttl]&.to_i }.compact
    Rails.cache.fetch("page/#{params[:number]}", **options) do
      result = "miss"
      Random.bytes(params[:size].to_i) # which Rails can't compress
    end
    render plain: result
  end

  def count = render(plain: Rails.cache.increment("count").inspect)

  def lock = render(plain: Rails.cache.write("lock/#{params[:name]}", 1, unless_exist: true, expires_in: 600).inspect)
end

quiet = { Logger: WEBrick::Log.new($stderr, WEBrick::Log::WARN), AccessLog: [] }
Rack::Handler::WEBrick.run(Rails.application, Host: "127.0.0.1", Port: ARGV[0], **quiet)
